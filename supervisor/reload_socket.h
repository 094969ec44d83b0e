/* Both ends of the socket through which `clockwised --reload PID` asks a supervisor for a reload.
 *
 * The socket is abstract and named after the supervisor's process ID. A path in runtime_dir would not do:
 * the caller could not find it while the configuration is broken. Each end checks the other's credentials.
 * Connecting is the request. The answer is one packet: '+', or '-' and the reason. */
#ifndef CLOCKWISE_SUPERVISOR_RELOAD_SOCKET_H
#define CLOCKWISE_SUPERVISOR_RELOAD_SOCKET_H

/* The listening socket of this process, non-blocking; or -1 with errno. */
int reload_socket_listen(void);

/* Is the caller on this connection root or this process's user, as for a signal? */
bool reload_socket_may_request(int fd);

/* Send the result, "" for success, and close the connection. Never blocks. */
void reload_socket_answer(int fd, const char *error);

/* The caller: ask, wait, and print any failure. Returns the exit status. Blocks. */
int reload_socket_request(const char *pid_text);

#endif
