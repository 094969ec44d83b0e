/* The content of a memory disk at one moment, and the writes that change it. */
#ifndef CLOCKWISE_TESTS_GROUP_MEMORY_IMAGE_H
#define CLOCKWISE_TESTS_GROUP_MEMORY_IMAGE_H

#include "core/linearizable/raft/raft_host.h"
#include "tests/group/memory_items.h"

struct image {
    struct raft_vote vote;
    struct raft_base base;
    struct raft_point applied;
    uint64_t complete;
    uint64_t marker; /* of group_everysec.h */
    bool damaged, lost_power, complete_flushed;
    struct items log, rows;
};

enum write_kind { VOTE, APPEND, TRUNCATE, COMPACT, HALF_FLUSH, FLUSH, DAMAGE, INSTALL, MARK };

struct write {
    enum write_kind kind;
    struct raft_vote vote;
    struct raft_base base;
    struct raft_point applied;
    uint64_t index, complete, salt;
    bool keep_log;
    struct items items;
};

static inline uint64_t last_index(const struct image *image)
{
    return image->base.point.index + image->log.count;
}

static inline const struct raft_entry *entry_of(const struct image *image, uint64_t index)
{
    ASSERT(index > image->base.point.index && index <= last_index(image));
    return &image->log.at[index - image->base.point.index - 1]->entry;
}

static inline struct raft_point point_of(const struct raft_entry *entry)
{
    return (struct raft_point){entry->index, entry->term, entry->time_ms};
}

void memory_image_free(struct image *image);
struct image memory_image_copy(const struct image *from, bool shared);
void memory_image_write(struct image *image, const struct write *w);

#endif
