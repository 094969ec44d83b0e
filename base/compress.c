/* The only file that knows libzstd. See compress.h. */
#include "base/compress.h"

#include "base/err.h"
#include "base/varint.h"

#include <pthread.h>
#include <zstd.h>

/* Higher levels gain little on a few kilobytes. Lower ones have no Huffman code for literals, and take a third more space. */
enum { LEVEL = 1 };

static _Thread_local struct contexts {
    ZSTD_CCtx *encoder;
    ZSTD_DCtx *decoder;
} contexts;

static pthread_key_t exit_key;
static int key_error;

static void free_contexts(void *arg)
{
    struct contexts *c = arg;

    ZSTD_freeCCtx(c->encoder);
    ZSTD_freeDCtx(c->decoder);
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

size_t compress_encode(struct slice plain, uint8_t *out, size_t room)
{
    if (contexts.encoder == NULL && free_at_thread_exit())
        contexts.encoder = ZSTD_createCCtx();
    if (contexts.encoder == NULL)
        return 0;
    size_t len = ZSTD_compressCCtx(contexts.encoder, out, room, plain.data, plain.len, LEVEL);

    return ZSTD_isError(len) ? 0 : len;
}

int compress_decode(struct slice frame, uint8_t *out, size_t len)
{
    /* The library would also accept several frames, and its obsolete formats, whose decoders allocate. */
    if (frame.len < sizeof(uint32_t) || load_le32(frame.data) != ZSTD_MAGICNUMBER ||
        ZSTD_findFrameCompressedSize(frame.data, frame.len) != frame.len)
        return -ERR_CORRUPT;
    if (contexts.decoder == NULL && free_at_thread_exit())
        contexts.decoder = ZSTD_createDCtx();
    if (contexts.decoder == NULL)
        return -ERR_NOMEM;
    return ZSTD_decompressDCtx(contexts.decoder, out, len, frame.data, frame.len) == len
               ? 0
               : -ERR_CORRUPT;
}
