/* Keeps clients from writing to the databases that a scan or a snapshot file fills, and ends the imports of killed tools. */
#ifndef CLOCKWISE_TOOLS_MOVE_IMPORT_EXCLUSION_H
#define CLOCKWISE_TOOLS_MOVE_IMPORT_EXCLUSION_H

#include "tools/move/copy/copy.h"

#include <pthread.h>
#include <semaphore.h>

/* All zero at first. */
struct exclusion {
    struct gate_request gate; /* its token is 0 while the databases are open */
    struct server server;     /* the thread uses its `lookup` to renew the gate */
    pthread_t thread;
    sem_t ends;
};

/* Closes these databases of the Clockwise target, or stops the copy. A repetition has the same `identity`, and takes the gate of
 * a killed run over. Only the connections that are opened afterwards can write. */
void exclusion_begin(struct exclusion *e, struct copy *c, uint32_t databases, uint64_t identity);
void exclusion_end(struct exclusion *e, struct copy *c);

/* `clockwise import --end`. A failure stops the copy. */
void exclusion_end_all(struct copy *c, uint32_t databases);

#endif
