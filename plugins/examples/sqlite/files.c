/* What the other files need of the system: checksums, syncs, and the texts and buffers of results. */
#include "engine.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* ---- CRC-32C (RFC 3720), eight bytes at a time ---- */

static uint32_t crc_tables[8][256];
static pthread_once_t crc_tables_once = PTHREAD_ONCE_INIT;

static void crc_fill_tables(void) {
    for (uint32_t byte = 0; byte < 256; byte++) {
        uint32_t crc = byte;
        for (int table = 0; table < 8; table++) {
            for (int bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >> 1) ^ 0x82f63b78 : crc >> 1;
            crc_tables[table][byte] = crc;
        }
    }
}

uint32_t crc_add(uint32_t crc, const void *bytes, size_t len) {
    pthread_once(&crc_tables_once, crc_fill_tables);
    const uint8_t *at = bytes;
    crc = ~crc;
    for (; len >= 8; len -= 8, at += 8) {
        crc = crc_tables[7][at[0] ^ (uint8_t)crc] ^ crc_tables[6][at[1] ^ (uint8_t)(crc >> 8)] ^
              crc_tables[5][at[2] ^ (uint8_t)(crc >> 16)] ^ crc_tables[4][at[3] ^ (crc >> 24)] ^
              crc_tables[3][at[4]] ^ crc_tables[2][at[5]] ^ crc_tables[1][at[6]] ^ crc_tables[0][at[7]];
    }
    for (; len > 0; len--, at++) crc = (crc >> 8) ^ crc_tables[0][*at ^ (uint8_t)crc];
    return ~crc;
}

/* ---- Files ---- */

/* engine_start has checked that all paths fit. One that did not would be empty, and so name no file. */
void path_join(char into[PATH_BYTES], const char *first, const char *second) {
    if (snprintf(into, PATH_BYTES, "%s%s", first, second) >= PATH_BYTES) into[0] = '\0';
}

int sync_file(int fd) {
#ifdef F_FULLFSYNC
    /* On macOS, fsync leaves the data in the cache of the device, where a power failure loses it. */
    return fcntl(fd, F_FULLFSYNC);
#else
    return fsync(fd);
#endif
}

/* Syncs a file, or the names in a directory. Never call it for an open database: closing any descriptor of a file
 * releases SQLite's locks on it. */
int32_t sync_path(const char *path, ck_result *result) {
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return report_errno(result, "open", path);
    int32_t status = sync_file(fd) == 0 ? CK_OK : report_errno(result, "sync", path);
    close(fd);
    return status;
}

/* Removes a directory and its files, if it exists. */
int32_t remove_directory(const char *path, ck_result *result) {
    DIR *files = opendir(path);
    if (!files) return errno == ENOENT ? CK_OK : report_errno(result, "open", path);
    int32_t status = CK_OK;
    for (struct dirent *file; status == CK_OK && (file = readdir(files));) {
        if (strcmp(file->d_name, ".") == 0 || strcmp(file->d_name, "..") == 0) continue;
        if (unlinkat(dirfd(files), file->d_name, 0) != 0) status = report_errno(result, "remove the files of", path);
    }
    closedir(files);
    if (status == CK_OK && rmdir(path) != 0) status = report_errno(result, "remove", path);
    return status;
}

/* ---- Results ---- */

/* Writes a text to the result, and returns the status. A long text is cut, so put paths last. */
int32_t report(ck_result *result, int32_t status, const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    vsnprintf((char *)result->text, CK_TEXT_BYTES, format, arguments);
    va_end(arguments);
    result->text_len = (uint32_t)strlen((char *)result->text);
    return status;
}

int32_t report_errno(ck_result *result, const char *action, const char *path) {
    int error = errno;
    int32_t status = error == ENOSPC || error == EDQUOT ? CK_FULL : CK_IO;
    return report(result, status, "%s: cannot %s %s", strerror(error), action, path);
}

int32_t report_no_memory(ck_result *result) { return report(result, CK_IO, "out of memory"); }

/* Allocates a buffer with one slice, and returns its bytes. It refers to no log and no engine, because the host may
 * release it after they are gone. */
uint8_t *buffer_new(ck_buf *into, uint64_t len) {
    ck_slice *slice = malloc(sizeof *slice + len);
    if (!slice) return NULL;
    uint8_t *bytes = (uint8_t *)(slice + 1);
    *slice = (ck_slice){bytes, len};
    *into = (ck_buf){.slices = slice, .slices_len = 1, .retained_bytes = len, .owner = slice, .release = free};
    return bytes;
}

/* Frees a buffer that the host does not get. */
void buffer_free(ck_buf *buf) {
    free(buf->owner);
    *buf = (ck_buf){0};
}
