/* The types of the keys that import and export move. */
#ifndef CLOCKWISE_TOOLS_MOVE_FORMAT_KEY_TYPE_H
#define CLOCKWISE_TOOLS_MOVE_FORMAT_KEY_TYPE_H

enum key_type { KEY_STRING, KEY_LIST, KEY_SET, KEY_HASH, KEY_ZSET, KEY_STREAM, KEY_TYPES };

/* For `case KEY_COLLECTIONS:`. Only these types have key_commands.add. */
#define KEY_COLLECTIONS                                                                            \
    KEY_LIST:                                                                                      \
    case KEY_SET:                                                                                  \
    case KEY_HASH:                                                                                 \
    case KEY_ZSET

#endif
