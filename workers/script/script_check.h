/* Checks a script without running it, so that a worker can store it without any database. Runs in workers. */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_CHECK_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_CHECK_H

#include "workers/client/clients.h"

/* The compiler can take quadratic time. Up to this length, that is about a millisecond. */
#define SCRIPT_CHECK_SHORT ((size_t)8 << 10)

/* Has it a valid shebang, and does it compile? If not, this writes the error reply. The text must be short. */
bool script_check_short(const struct engine *e, struct slice text, struct resp_out *reply);

/* Checks longer scripts and all libraries on background threads. */
struct script_checker;

/* NULL without memory. */
struct script_checker *script_check_open(struct clients *clients);

/* Stops the threads, and answers nobody. */
void script_check_close(struct script_checker *checker);

bool script_check_has_room(const struct script_checker *checker);

enum script_check_kind { SCRIPT_CHECK_SCRIPT, SCRIPT_CHECK_LIBRARY, SCRIPT_CHECK_PAYLOAD };

/* There must be room. The text is copied. clients_reply() gets the token, perhaps before this returns. The answer's status
 * is 0, with the SHA-1 or the libraries of script_load.h as its object; -ERR_INVAL, with the error reply;
 * or the error of a lack of resources. */
void script_check_start(struct script_checker *checker, enum script_check_kind kind,
                        struct slice text, uint64_t token);

#endif
