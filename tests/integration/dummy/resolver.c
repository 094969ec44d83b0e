/* A name service for tests, loaded with LD_PRELOAD. Names that end in ".test" are looked up in the file
 * named by TEST_HOSTS, which has lines of "name address", and never reach the system's resolver. The
 * address "hang" blocks the lookup until the line changes. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef int lookup_fn(const char *, const char *, const struct addrinfo *, struct addrinfo **);

static int read_hosts(lookup_fn *real, const char *name, const char *service,
                      const struct addrinfo *hints, struct addrinfo **out)
{
    const char *path = getenv("TEST_HOSTS");
    FILE *hosts = path == NULL ? NULL : fopen(path, "re");
    char entry[256], address[64];
    int rc = EAI_NONAME;

    while (hosts != NULL && rc != EAI_AGAIN && fscanf(hosts, "%255s %63s", entry, address) == 2) {
        if (strcmp(entry, name) != 0)
            continue;
        rc = strcmp(address, "hang") == 0 ? EAI_AGAIN : real(address, service, hints, out);
        while (rc == 0 && *out != NULL)
            out = &(*out)->ai_next;
    }
    if (hosts != NULL)
        fclose(hosts);
    return rc;
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                struct addrinfo **out)
{
    lookup_fn *real = (lookup_fn *)dlsym(RTLD_NEXT, "getaddrinfo");
    const char *suffix = name == NULL ? NULL : strrchr(name, '.');
    int rc;

    if (suffix == NULL || strcmp(suffix, ".test") != 0)
        return real(name, service, hints, out);
    while ((rc = read_hosts(real, name, service, hints, out)) == EAI_AGAIN)
        usleep(50000);
    return rc;
}
