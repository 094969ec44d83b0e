/* Fuzz target: an RDB file, which may be gzipped, and an append-only file or its manifest.
 * Every record of a file that has passed the check must be readable afterwards. */
#include "tools/move/format/aof.h"
#include "tools/move/format/psync.h"

#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void read_section(struct rdb_file *f, const struct rdb_section *section, size_t index)
{
    struct rdb_cursor cursor = {.database = section->database, .section = index};
    struct rdb_record record;
    char type[10];

    for (uint64_t i = 0; i < section->records; i++) {
        ASSERT(rdb_file_next(f, &cursor, &record) && record.database == section->database);
        rdb_file_name(f, &record);
        if (record.type != KEY_TYPES && rdb_value_visit(f, &record, &(struct rdb_visitor){0}))
            rdb_value_read(f, &record);
        else if (record.type == KEY_TYPES && record.database != RDB_FUNCTIONS)
            rdb_value_foreign_type(f, &record, type);
    }
    ASSERT(!f->failed && cursor.at == section->end);
}

/* What the spool has must be whole transactions. */
static void read_commands(struct rdb_file *f, uint64_t start)
{
    struct aof aof = {.spool_directory = P_tmpdir, .fd = memfd_create("commands", 0)};
    struct buf words = {0};

    ASSERT(aof_add_commands(&aof, f, start) || strstr(f->why, "offset") != NULL);
    struct rdb_file spool = {.fd = aof.fd, .size = f->failed ? 0 : aof.size};

    for (struct slice rest = rdb_input_range(&spool, 0, spool.size); rest.len > 0;)
        ASSERT(psync_take_transaction(&rest, &words, &(struct slice){0}) == 0);
    buf_free(&words);
    rdb_file_free(&spool);
    close(aof.fd);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct rdb_file f = {.may_have_commands = true};
    int fd = memfd_create("rdb", 0);
    struct aof_part part;
    size_t count;

    for (struct slice rest = slice_of(data, size); aof_take_part(&rest, &part) == 0;)
        ASSERT(part.name[0] != 0 && strchr(part.name, '/') == NULL);
    ASSERT(fd >= 0 && pwrite(fd, data, size, 0) == (ssize_t)size);
    if (rdb_open(&f, fd, P_tmpdir) && size > 0 && (data[0] == '*' || data[0] == '#'))
        read_commands(&f, 0);
    else if (!f.failed && rdb_file_check(&f))
        read_commands(&f, f.commands_at);
    ASSERT(!f.failed || strstr(f.why, "offset") != NULL);
    const struct rdb_section *sections = rdb_file_sections(&f, &count);

    for (size_t i = 0; i < count && !f.failed; i++)
        read_section(&f, &sections[i], i);
    if (f.fd >= 0)
        close(f.fd);
    rdb_file_free(&f);
    return 0;
}
