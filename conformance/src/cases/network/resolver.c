/* Answers lookups of `localhost` and `remote.invalid` from the file that SUITE_RESOLVER names.
 * The file contains a delay in seconds, followed by the addresses.
 * A lookup of `stopped.invalid` never ends. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    while (name && strcmp(name, "stopped.invalid") == 0) pause();
    int is_controlled = name && (strcmp(name, "localhost") == 0 || strcmp(name, "remote.invalid") == 0);
    if (!is_controlled) return real(name, service, hints, found);

    FILE *file = fopen(getenv("SUITE_RESOLVER"), "r");
    if (!file) return EAI_FAIL;
    unsigned delay;
    if (fscanf(file, "%u", &delay) == 1) sleep(delay);

    /* glibc frees each entry separately, so the lists of several calls can be joined. */
    char address[64];
    struct addrinfo **end = found;
    *end = NULL;
    while (fscanf(file, "%63s", address) == 1 && real(address, service, hints, end) == 0) {
        while (*end) end = &(*end)->ai_next;
    }
    fclose(file);
    return *found ? 0 : EAI_NONAME;
}
