/* The setting `relaxed`: which commands it admits to the available database. Used by workers; nothing blocks. */
#ifndef CLOCKWISE_WORKERS_RELAXED_H
#define CLOCKWISE_WORKERS_RELAXED_H

#include "workers/linearizable/database/scripts_request.h"

/* NULL if the key is relaxed, or for NULL if any key is. Otherwise a sentence to append to the refusal. */
const char *relaxed_advice(const struct engine *e, const struct slice *key);

/* Why the available database refuses this line of a CMD_LINEARIZABLE_ONLY command, as an error reply. NULL if it does not. */
const char *relaxed_refusal(const struct call *call, char text[CALL_ERROR_SIZE]);

/* Can an update of a relaxed key run this command? */
bool relaxed_offers(const struct call *call);

/* Append EVAL, EVALSHA or FCALL to clients->request, as UPDATE_SCRIPT with the user's rules. 0 or the error of buf_append(). */
int relaxed_encode_script(const struct call *call, const struct scripts_overlay *overlay);

#endif
