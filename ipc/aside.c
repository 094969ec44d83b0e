/* Calls that block, beside the event loop. See aside.h. */
#include "ipc/aside.h"

#include "base/check.h"
#include "base/err.h"

#include <errno.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

static void *work(void *arg)
{
    struct aside *a = arg;
    uint64_t one = 1;

    a->rc = a->work(a->arg);
    if (write(a->event_fd, &one, sizeof one) != sizeof one)
        check_panic("cannot wake the event loop after a background call");
    return NULL;
}

static void on_done(void *arg, uint32_t events)
{
    struct aside *a = arg;
    uint64_t count;

    (void)events;
    if (read(a->event_fd, &count, sizeof count) != sizeof count)
        return;
    pthread_join(a->thread, NULL);
    a->busy = false;
    a->done(a->arg, a->rc);
}

int aside_open(struct aside *a, struct loop *loop)
{
    memset(a, 0, sizeof *a);
    a->event_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    if (a->event_fd < 0)
        return err_from_errno(errno);
    int rc = loop_add(loop, &a->watch, a->event_fd, EPOLLIN, on_done, a);
    if (rc != 0)
        close(a->event_fd);
    else
        a->loop = loop;
    return rc;
}

int aside_run(struct aside *a, int (*call)(void *arg), void (*done)(void *arg, int rc), void *arg)
{
    if (a->busy)
        return -ERR_BUSY;
    a->work = call;
    a->done = done;
    a->arg = arg;
    if (pthread_create(&a->thread, NULL, work, a) != 0)
        return -ERR_NOMEM;
    a->busy = true;
    return 0;
}

void aside_close(struct aside *a)
{
    if (a->loop == NULL)
        return;
    if (a->busy)
        pthread_join(a->thread, NULL);
    loop_remove(a->loop, &a->watch);
    close(a->event_fd);
    a->loop = NULL;
    a->busy = false;
}
