/* A run that splits values of every type, beside backups, eviction and forced recoveries. Its keys are outside the history of
 * txn.h. Each value only grows, by one numbered member at a time, so its number of members is its version. A *booking* is a
 * transaction that creates a few keys of its own. */
#ifndef CLOCKWISE_TESTS_GROUP_SPLITS_TYPED_H
#define CLOCKWISE_TESTS_GROUP_SPLITS_TYPED_H

#include "tests/group/sharded.h"

#define TYPED_KEYS   36
#define BOOKINGS     40
#define BOOKING_KEYS 3

struct typed_key {
    char name[8];
    enum data_type type;
    uint32_t member_bytes;
    bool expires, deleted;
    uint32_t least, most; /* versions that it may have */
};

extern struct typed {
    struct typed_key keys[TYPED_KEYS];
    uint32_t bookings, booking_limit;
    bool writes, evicts;
    void (*each_ms)(void); /* may be NULL */
} typed;

#define FOR_TYPED_KEYS(k) for (struct typed_key *k = typed.keys; k < typed.keys + TYPED_KEYS; k++)

/* typed_values.c. Texts are valid until the next call. */
const char *typed_member(const struct typed_key *k, uint32_t number);
const char *typed_booking_key(uint32_t booking, uint32_t number);
uint32_t typed_version(const struct typed_key *k, const struct data_head *head);
void typed_fill(void);
/* These three let the writers go on while `writes` is set. The second returns false for any error. */
void typed_run(uint64_t ms);
bool typed_await(const struct direct *d);
void typed_stop_writes(void);
/* These need a healthy cluster. The last checks all values, and so learns their versions. */
void typed_grow(struct typed_key *k);
uint32_t typed_count_booked(uint32_t booking);
void typed_check(const char *property);

static inline bool typed_contains(struct slice bytes, const char *text)
{
    return bytes.len > 0 && memmem(bytes.data, bytes.len, text, strlen(text)) != NULL;
}

/* typed_backup.c. Take a backup as the tool does, and check it. False if it had to be given up. */
bool typed_backup(void);

/* typed_recovery.c. The first three split the database to world.shard_bits. */
void typed_recovery_during_split(void);
void typed_recovery_before_switch(void);
void typed_recovery_from_absent_node(void);
void typed_recovery_without_map(void);
void typed_recovery_during_bookings(void);

#endif
