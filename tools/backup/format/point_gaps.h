/* Tells the operator what a recovery point lacks. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_POINT_GAPS_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_POINT_GAPS_H

#include "tools/backup/format/point.h"

#define POINT_GAP_TEXT 640

/* Describe the first of the chains in the bit mask *chains that has no base, is behind, or may lack writes. The sentence also
 * covers the databases in the same state. Their bits are cleared. False if no such chain is left. */
bool point_gaps_next(const struct point *p, uint32_t *chains, char text[POINT_GAP_TEXT]);

#endif
