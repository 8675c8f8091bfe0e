// A name server for a program that preloads it. Each host is an alias of localhost, and each question is a line in QUESTIONS.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    struct in_addr address;
    if (!host || inet_pton(AF_INET, host, &address) == 1) return real(host, service, hints, found);

    int is_canonical = hints && hints->ai_flags & AI_CANONNAME;
    FILE *questions = fopen(QUESTIONS, "a");
    if (!questions) abort();
    fprintf(questions, "%s of %s\n", is_canonical ? "name" : "address", host);
    fclose(questions);

    int code = real("127.0.0.1", service, hints, found);
    if (code == 0 && is_canonical) {
        free((*found)->ai_canonname);
        (*found)->ai_canonname = strdup("localhost");
    }
    return code;
}
