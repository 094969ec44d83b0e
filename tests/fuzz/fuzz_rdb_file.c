/* Fuzz target: an RDB file. Every record of a file that has passed the check must be readable afterwards. */
#include "tools/move/rdb_file.h"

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

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct rdb_file f = {.fd = memfd_create("rdb", 0), .size = size};
    size_t count;

    ASSERT(f.fd >= 0 && write(f.fd, data, size) == (ssize_t)size);
    ASSERT(rdb_file_check(&f) || strstr(f.why, "offset") != NULL);
    const struct rdb_section *sections = rdb_file_sections(&f, &count);

    for (size_t i = 0; i < count && !f.failed; i++)
        read_section(&f, &sections[i], i);
    close(f.fd);
    rdb_file_free(&f);
    return 0;
}
