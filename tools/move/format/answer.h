/* The answer to a question that a server or a file may leave open. */
#ifndef CLOCKWISE_TOOLS_MOVE_FORMAT_ANSWER_H
#define CLOCKWISE_TOOLS_MOVE_FORMAT_ANSWER_H

enum answer { ANSWER_UNKNOWN, ANSWER_NO, ANSWER_YES };

#endif
