/* Verifies the node's TLS files, and copies them to the runtime directory. The children read only the copies, so one that
 * restarts uses the files of the last successful reload. Runs in the supervisor, and blocks. Without TLS it does nothing. */
#ifndef CLOCKWISE_SUPERVISOR_CERTIFICATES_H
#define CLOCKWISE_SUPERVISOR_CERTIFICATES_H

#include "conf/conf.h"
#include "ipc/tls.h"
#include "shm/node_seg.h"

/* Errors are those of tls_verify_files(). */
int certificates_check(const struct conf *c, char why[TLS_WHY]);

/* Replace the copies, and describe them in the view. Files that would not work change neither. */
int certificates_install(const struct conf *c, struct node_view *view, char why[TLS_WHY]);

void certificates_remove(const struct conf *c);

#endif
