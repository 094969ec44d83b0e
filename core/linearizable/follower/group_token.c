/* Encodes and decodes session tokens. See group_token.h. */
#include "core/linearizable/follower/group_token.h"

#include "base/base64url.h"
#include "base/check.h"
#include "base/hash.h"

#define PREFIX         "cw1."
#define PREFIX_BYTES   (sizeof PREFIX - 1)
#define HEAD_BYTES     10
#define CHECKSUM_BYTES 4

struct slice group_token_encode(const struct group_token *token, char text[GROUP_TOKEN_TEXT])
{
    uint8_t bytes[GROUP_TOKEN_BYTES], *p = store_le64(bytes, token->founding);

    ASSERT(token->database < LIMIT_DATABASES && token->bits <= LIMIT_SHARD_BITS);
    *p++ = token->database;
    *p++ = token->bits;
    for (uint32_t shard = 0; shard < 1u << token->bits; shard++)
        if (token->seen[shard].era != 0)
            p = varint_store(varint_store(varint_store(p, shard), token->seen[shard].era),
                             token->seen[shard].index);
    size_t len = (size_t)(p - bytes);

    store_le32(p, (uint32_t)hash64(bytes, len));
    memcpy(text, PREFIX, PREFIX_BYTES);
    len = PREFIX_BYTES + base64url_encode(bytes, len + CHECKSUM_BYTES, text + PREFIX_BYTES);
    ASSERT(len <= GROUP_TOKEN_TEXT);
    return slice_of(text, len);
}

static bool decode_entries(struct slice rest, struct group_token *token)
{
    memset(token->seen, 0, sizeof *token->seen << token->bits);
    for (uint64_t least = 0, shard; rest.len > 0; least = shard + 1) {
        if (!varint_take(&rest, &shard) || shard < least || shard >> token->bits != 0)
            return false;
        struct group_position *at = &token->seen[shard];

        if (!varint_take(&rest, &at->era) || !varint_take(&rest, &at->index) || at->era == 0)
            return false;
    }
    return true;
}

bool group_token_decode(struct slice text, struct group_token *token)
{
    uint8_t bytes[GROUP_TOKEN_BYTES];

    if (!slice_has_prefix(text, slice_str(PREFIX)) ||
        base64url_decoded_size(text.len - PREFIX_BYTES) > sizeof bytes)
        return false;
    long decoded = base64url_decode(text.data + PREFIX_BYTES, text.len - PREFIX_BYTES, bytes);

    if (decoded < HEAD_BYTES + CHECKSUM_BYTES)
        return false;
    size_t len = (size_t)decoded - CHECKSUM_BYTES;

    token->founding = load_le64(bytes);
    token->database = bytes[8];
    token->bits = bytes[9];
    return load_le32(bytes + len) == (uint32_t)hash64(bytes, len) &&
           token->database < LIMIT_DATABASES && token->bits <= LIMIT_SHARD_BITS &&
           decode_entries(slice_of(bytes + HEAD_BYTES, len - HEAD_BYTES), token);
}
