/* `clockwised --rescue`: gives a running node a password for an operator who is locked out. It runs in a process of its own, and
 * talks to no process of the node, so it needs neither a majority nor a valid configuration. */
#ifndef CLOCKWISE_SUPERVISOR_RESCUE_H
#define CLOCKWISE_SUPERVISOR_RESCUE_H

struct conf_flags;

/* Print the password on standard output, and all else on standard error. `config_file`, which may be NULL, and the flags
 * select the node. Returns the exit status. Blocks. */
int rescue_issue(const char *config_file, struct conf_flags *flags);

#endif
