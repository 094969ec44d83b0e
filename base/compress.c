/* The only file that knows libzstd. See compress.h. */
#include "base/compress.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"

#include <pthread.h>
#include <stdlib.h>
#include <zdict.h>
#include <zstd.h>

/* Higher levels gain little on a few kilobytes. Lower ones have no Huffman code for literals, and take a third more space. */
enum { LEVEL = 1 };

struct cached {
    struct dictionary copy;
    ZSTD_DDict *decoder; /* NULL until a frame needs it */
    uint8_t bytes[];
};

static thread_local struct contexts {
    ZSTD_CCtx *encoder;
    ZSTD_DCtx *decoder;
    ZSTD_CDict *encoder_dictionary;
    uint64_t encoder_id;
    struct cache_slot {
        uint64_t id;
        struct cached *entry;
    } cache[DICTIONARIES_CACHED]; /* the one that was used last is first */
} contexts;

static pthread_key_t exit_key;
static int key_error;

static void free_cached(struct cached *entry)
{
    if (entry != NULL)
        ZSTD_freeDDict(entry->decoder);
    free(entry);
}

static void free_contexts(void *arg)
{
    struct contexts *c = arg;

    ZSTD_freeCCtx(c->encoder);
    ZSTD_freeDCtx(c->decoder);
    ZSTD_freeCDict(c->encoder_dictionary);
    for (size_t i = 0; i < DICTIONARIES_CACHED; i++)
        free_cached(c->cache[i].entry);
    *c = (struct contexts){0};
}

static void create_key(void)
{
    key_error = pthread_key_create(&exit_key, free_contexts);
}

static bool free_at_thread_exit(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    pthread_once(&once, create_key);
    return key_error == 0 && pthread_setspecific(exit_key, &contexts) == 0;
}

/* Dictionaries. */

struct dictionary dictionary_of(struct slice bytes)
{
    ASSERT(bytes.len > 0 && bytes.len <= DICTIONARY_MAX);
    uint64_t hash = hash64(bytes.data, bytes.len);

    return (struct dictionary){hash + (hash == 0), bytes};
}

struct dictionary dictionary_build(struct slice content, const uint8_t *samples, const size_t *lens,
                                   unsigned count, uint8_t out[DICTIONARY_MAX])
{
    content.len = min_u64(content.len, DICTIONARY_MAX);
    /* The library's search for the best content takes thirty times as long, and saves under 3 %. */
    size_t len = ZDICT_finalizeDictionary(out, DICTIONARY_MAX, content.data, content.len, samples,
                                          lens, count, (ZDICT_params_t){.compressionLevel = LEVEL});

    return ZDICT_isError(len) ? (struct dictionary){0} : dictionary_of(slice_of(out, len));
}

static struct cached *move_to_front(size_t index)
{
    struct cache_slot slot = contexts.cache[index];

    memmove(contexts.cache + 1, contexts.cache, index * sizeof slot);
    contexts.cache[0] = slot;
    return slot.entry;
}

struct dictionary dictionary_find(uint64_t id)
{
    for (size_t i = 0; i < DICTIONARIES_CACHED && contexts.cache[i].id != 0; i++)
        if (contexts.cache[i].id == id)
            return move_to_front(i)->copy;
    return (struct dictionary){0};
}

/* The result is at the front of the cache. */
struct dictionary dictionary_keep(struct dictionary d)
{
    ASSERT(d.id != 0 && d.bytes.len <= DICTIONARY_MAX);
    struct cache_slot *oldest = &contexts.cache[DICTIONARIES_CACHED - 1];
    struct dictionary found = dictionary_find(d.id);
    struct cached *entry;

    if (found.id != 0 || !free_at_thread_exit() ||
        (entry = malloc(sizeof *entry + d.bytes.len)) == NULL)
        return found;
    entry->decoder = NULL;
    entry->copy = (struct dictionary){d.id, slice_of(entry->bytes, d.bytes.len)};
    slice_copy(entry->bytes, d.bytes);
    free_cached(oldest->entry);
    *oldest = (struct cache_slot){d.id, entry};
    return move_to_front(DICTIONARIES_CACHED - 1)->copy;
}

/* Frames. */

static bool use_encoder_dictionary(struct dictionary d)
{
    ZSTD_CCtx_reset(contexts.encoder, ZSTD_reset_session_and_parameters);
    if (contexts.encoder_id != d.id) {
        ZSTD_freeCDict(contexts.encoder_dictionary);
        contexts.encoder_dictionary = ZSTD_createCDict(d.bytes.data, d.bytes.len, LEVEL);
        contexts.encoder_id = contexts.encoder_dictionary != NULL ? d.id : 0;
    }
    return contexts.encoder_id != 0 &&
           !ZSTD_isError(ZSTD_CCtx_setParameter(contexts.encoder, ZSTD_c_dictIDFlag, 0)) &&
           !ZSTD_isError(ZSTD_CCtx_refCDict(contexts.encoder, contexts.encoder_dictionary));
}

size_t compress_encode_with(struct dictionary d, struct slice plain, uint8_t *out, size_t room)
{
    if (contexts.encoder == NULL && free_at_thread_exit())
        contexts.encoder = ZSTD_createCCtx();
    if (contexts.encoder == NULL || (d.id != 0 && !use_encoder_dictionary(d)))
        return 0;
    size_t len = d.id != 0
                     ? ZSTD_compress2(contexts.encoder, out, room, plain.data, plain.len)
                     : ZSTD_compressCCtx(contexts.encoder, out, room, plain.data, plain.len, LEVEL);

    return ZSTD_isError(len) ? 0 : len;
}

/* NULL without memory, for a malformed dictionary, and for a forged one that has the hash of another. */
static const ZSTD_DDict *prepare_decoder(struct dictionary d)
{
    struct dictionary copy = dictionary_keep(d);

    if (copy.bytes.data != d.bytes.data && !slice_equal(copy.bytes, d.bytes))
        return NULL;
    struct cached *entry = contexts.cache[0].entry;

    if (entry->decoder == NULL)
        entry->decoder = ZSTD_createDDict(d.bytes.data, d.bytes.len);
    return entry->decoder;
}

int compress_decode_with(struct dictionary d, struct slice frame, uint8_t *out, size_t len)
{
    /* The library would also accept several frames, and its obsolete formats, whose decoders allocate. */
    if (frame.len < sizeof(uint32_t) || load_le32(frame.data) != ZSTD_MAGICNUMBER ||
        ZSTD_findFrameCompressedSize(frame.data, frame.len) != frame.len)
        return -ERR_CORRUPT;
    if (contexts.decoder == NULL && free_at_thread_exit())
        contexts.decoder = ZSTD_createDCtx();
    if (contexts.decoder == NULL)
        return -ERR_NOMEM;
    const ZSTD_DDict *prepared = d.id != 0 ? prepare_decoder(d) : NULL;
    /* The second way allocates nothing, so a lack of memory never passes for damage. */
    size_t found = prepared != NULL
                       ? ZSTD_decompress_usingDDict(contexts.decoder, out, len, frame.data,
                                                    frame.len, prepared)
                       : ZSTD_decompress_usingDict(contexts.decoder, out, len, frame.data,
                                                   frame.len, d.bytes.data, d.bytes.len);

    return found == len ? 0 : -ERR_CORRUPT;
}
