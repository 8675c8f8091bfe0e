/*
 * A storage engine in plain C. Each log has one file of runs and a small metadata file:
 *
 *   NAME.meta            the log's start, the generation of its data file, and small values; replaced atomically
 *   NAME.GENERATION.log  frames, one per run: a header with a CRC-32C, then the bytes; between them notes (see below)
 *   NAME.damaged.*       files as above that log_set_aside moved away; only the last ones are kept, and never read
 *   NAME.*.log.kept-*    data that had no NAME.meta when the log was created; never read or deleted
 *
 * The engine has no segments. So its topics cannot use retention.bytes and tiered storage, which need CK_CAP_SEGMENTS, or
 * compaction, which also needs CK_CAP_REPLACE.
 *
 * Invariants:
 *   - append writes the run before it returns, so written_end equals end, except after a reset that is not committed yet.
 *   - All calls that wait for the disk are jobs of the writer thread, which runs them in order. So changes take effect in
 *     the order of the calls, and one fdatasync completes many syncs.
 *   - Reads are jobs of the reader thread.
 *   - .meta is replaced atomically: write, fsync, rename, fsync of the directory.
 *   - What was synced is never removed when a log is opened. A data file only grows: a truncation appends a note with the
 *     log's new end, and every sync appends a note that says how much of the file is synced. So opening a log can tell two
 *     cases apart when it finds something that is not whole. If .meta or a later note says that it had been synced, it is
 *     damage, and the log is refused. Otherwise it is a write that a crash has interrupted, and is removed.
 *   - A log exists if its .meta exists. log_set_aside links the data files to their new names before it renames .meta, so
 *     it is atomic, too.
 *   - Callbacks are made without holding a lock.
 */
#define _GNU_SOURCE
#include "chronik_plugin.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <unistd.h>

#ifdef F_FULLFSYNC
/* On macOS, fsync leaves the data in the cache of the device, where a power failure loses it. */
#undef fsync
#undef fdatasync
#define fsync(fd) fcntl(fd, F_FULLFSYNC)
#define fdatasync(fd) fcntl(fd, F_FULLFSYNC)
#endif

#define RUN_BYTES_MAX (UINT64_C(64) << 20)
#define READ_BYTES_MAX (UINT64_C(4) << 20) /* limit for one read, unless its first run is larger */
#define NAME_BYTES 64
#define PARTS_MAX 64 /* maximum number of slices in one write */
#define META_MAGIC 0x3254454d
#define META_MAGIC_1 0x4154454d /* of the first version of this engine, which wrote no notes */
#define FRAME_MAGIC 0x4d415246
#define NOTE_MAGIC 0x45544f4e

static const ck_host *host;

/* ---- CRC-32C (RFC 3720) ---- */

static uint32_t crc_table[256];

static void crc_prepare(void) {
    for (uint32_t byte = 0; byte < 256; byte++) {
        uint32_t crc = byte;
        for (int bit = 0; bit < 8; bit++) crc = crc & 1 ? crc >> 1 ^ 0x82f63b78 : crc >> 1;
        crc_table[byte] = crc;
    }
}

static uint32_t crc_add(uint32_t crc, const void *bytes, size_t len) {
    const uint8_t *at = bytes;
    crc = ~crc;
    while (len--) crc = crc >> 8 ^ crc_table[(uint8_t)crc ^ *at++];
    return ~crc;
}

/* ---- Stored data ---- */

typedef struct frame {
    uint32_t magic;
    uint32_t crc; /* covers the header from len on, and the bytes */
    uint32_t len;
    int32_t epoch;
    int64_t base;
    int64_t next;
    int64_t max_timestamp;
} frame;

#define CRC_FROM offsetof(frame, len)

/* Stands between two frames. */
typedef struct note {
    uint32_t magic;
    uint32_t crc;       /* covers the rest */
    uint64_t at;        /* its own position: a copy inside a run's bytes is no note */
    uint64_t synced_at; /* everything before this position was synced */
    int64_t end;        /* the log's end: runs before the note that reach past it were truncated */
} note;

typedef struct run {
    int64_t base, next, max_timestamp;
    uint64_t at; /* position of its frame in the file */
    uint32_t len;
    int32_t epoch;
} run;

typedef struct value {
    struct value *after;
    uint8_t *key, *bytes;
    uint64_t key_len, len;
} value;

/* The beginning of .meta. The values follow, each as the lengths of key and value, and their bytes. */
typedef struct meta_head {
    uint32_t magic;
    uint32_t crc; /* of the whole file, computed with this field set to zero */
    int64_t start;
    uint64_t generation;
    uint64_t first_at; /* position of the first run's frame */
    uint64_t synced_at; /* everything before this position of the data file was synced */
    int32_t start_epoch;
    uint32_t values;
} meta_head;

/* ---- State in memory ---- */

typedef struct engine engine;
typedef struct entry entry;

typedef struct plain_log {
    pthread_mutex_t lock;
    engine *engine;
    entry *entry;
    char name[NAME_BYTES];
    int fd;
    run *runs; /* the runs that reach past start, in order */
    size_t count, room;
    uint64_t end_at, first_at, synced_at, generation, bytes;
    bool is_first_version; /* .meta was written by the first version of this engine */
    int64_t start, end, written_end, durable_end, max_timestamp;
    int32_t start_epoch;
    uint64_t cuts;      /* number of truncations and resets, to detect those during a sync */
    uint64_t meta_wanted, meta_committed;
    unsigned uncommitted_resets;
    value *values;
    bool closed;
    bool failed;
    char why[CK_TEXT_BYTES];
} plain_log;

/* An existing log, open or not. */
struct entry {
    entry *after;
    ck_log_id id;
    char name[NAME_BYTES];
    uint64_t bytes;
};

typedef enum job_kind { JOB_SYNC, JOB_COMMIT, JOB_WRITTEN, JOB_CLOSE, JOB_READ } job_kind;

typedef struct job {
    struct job *after;
    job_kind kind;
    plain_log *log;
    uint64_t context;
    int64_t upto;
    uint64_t meta; /* JOB_COMMIT: the version of .meta to commit, at least */
    int old_fd;    /* JOB_COMMIT of a reset: the previous data file, closed and removed afterwards; -1: none */
    uint64_t old_generation;
    bool flush; /* JOB_COMMIT: also sync the data file, whose length has changed */
    bool is_reset;
    ck_read_args range;
} job;

typedef struct worker {
    pthread_t thread;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    job *first, **last;
    bool stop;
    void (*run)(job *);
} worker;

struct engine {
    char *directory;
    int directory_fd, lock_fd;
    pthread_mutex_t lock; /* protects entries */
    entry *entries;
    worker writer, reader;
};

static void say_why(ck_result *result, const char *what, int error) {
    char text[CK_TEXT_BYTES];
    int len = error ? snprintf(text, sizeof text, "%s: %s", what, strerror(error)) : snprintf(text, sizeof text, "%s", what);
    if (len > (int)sizeof text - 1) len = sizeof text - 1;
    memcpy(result->text, text, (size_t)len);
    result->text_len = (uint32_t)len;
}

static int status_of(int error) { return error == ENOSPC || error == EDQUOT ? CK_FULL : CK_IO; }

/* With the log's lock held: refuses all further changes until the log is opened again. */
static void log_fail(plain_log *log, const char *what, int error) {
    if (log->failed) return;
    log->failed = true;
    snprintf(log->why, sizeof log->why, "%s: %s", what, strerror(error));
}

static int failed(plain_log *log, ck_result *result) {
    say_why(result, log->why, 0);
    return CK_FAILED;
}

static int out_of_range(plain_log *log, ck_result *result) {
    result->offset = log->start;
    result->next_offset = log->end;
    return CK_OUT_OF_RANGE;
}

/* ---- Jobs ---- */

static void complete(uint64_t context, int status, ck_result *result) {
    result->struct_size = sizeof *result;
    result->status = status;
    host->complete(context, result);
}

static bool enqueue(worker *to, job new_job) {
    job *queued = malloc(sizeof *queued);
    if (!queued) return false;
    *queued = new_job;
    queued->after = NULL;
    pthread_mutex_lock(&to->lock);
    *to->last = queued;
    to->last = &queued->after;
    pthread_cond_signal(&to->changed);
    pthread_mutex_unlock(&to->lock);
    return true;
}

static void *work(void *of) {
    worker *self = of;
    pthread_mutex_lock(&self->lock);
    for (;;) {
        while (!self->first && !self->stop) pthread_cond_wait(&self->changed, &self->lock);
        job *next = self->first;
        if (!next) break;
        self->first = next->after;
        if (!self->first) self->last = &self->first;
        pthread_mutex_unlock(&self->lock);
        self->run(next);
        free(next);
        pthread_mutex_lock(&self->lock);
    }
    pthread_mutex_unlock(&self->lock);
    return NULL;
}

static bool worker_start(worker *self, void (*run)(job *)) {
    pthread_mutex_init(&self->lock, NULL);
    pthread_cond_init(&self->changed, NULL);
    self->last = &self->first;
    self->run = run;
    /* The broker handles all signals, so the thread inherits a mask that blocks them. */
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    int error = pthread_create(&self->thread, NULL, work, self);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return error == 0;
}

static void worker_end(worker *self) {
    pthread_mutex_lock(&self->lock);
    self->stop = true;
    pthread_cond_signal(&self->changed);
    pthread_mutex_unlock(&self->lock);
    pthread_join(self->thread, NULL);
}

/* ---- .meta ---- */

static void data_name(char *into, size_t room, const char *name, uint64_t generation) {
    snprintf(into, room, "%s.%llu.log", name, (unsigned long long)generation);
}

static bool write_all(int fd, const uint8_t *bytes, size_t len) {
    while (len) {
        ssize_t wrote = write(fd, bytes, len);
        if (wrote < 0 && errno == EINTR) continue;
        if (wrote <= 0) return false;
        bytes += wrote;
        len -= (size_t)wrote;
    }
    return true;
}

/* With the log's lock held: returns the current content for .meta. */
static uint8_t *meta_bytes(plain_log *log, size_t *len) {
    meta_head head = {.magic = META_MAGIC, .start = log->start, .generation = log->generation, .first_at = log->first_at,
                      .synced_at = log->synced_at, .start_epoch = log->start_epoch};
    *len = sizeof head;
    for (value *each = log->values; each; each = each->after) {
        head.values++;
        *len += 16 + each->key_len + each->len;
    }
    uint8_t *bytes = malloc(*len), *at = bytes + sizeof head;
    if (!bytes) return NULL;
    for (value *each = log->values; each; each = each->after) {
        memcpy(at, &each->key_len, 8);
        memcpy(at + 8, &each->len, 8);
        memcpy(at + 16, each->key, each->key_len);
        if (each->len) memcpy(at + 16 + each->key_len, each->bytes, each->len);
        at += 16 + each->key_len + each->len;
    }
    memcpy(bytes, &head, sizeof head);
    head.crc = crc_add(0, bytes, *len);
    memcpy(bytes, &head, sizeof head);
    return bytes;
}

/* Writes the current metadata to .meta and syncs it. Returns errno. Called by the writer thread only, or before the
 * log is in use. */
static int meta_commit(plain_log *log) {
    engine *engine = log->engine;
    pthread_mutex_lock(&log->lock);
    size_t len;
    uint64_t version = log->meta_wanted;
    uint8_t *bytes = meta_bytes(log, &len);
    pthread_mutex_unlock(&log->lock);
    if (!bytes) return ENOMEM;
    char name[NAME_BYTES + 8], fresh[NAME_BYTES + 8];
    snprintf(name, sizeof name, "%s.meta", log->name);
    snprintf(fresh, sizeof fresh, "%s.new", log->name);
    int fd = openat(engine->directory_fd, fresh, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0640), error = 0;
    if (fd < 0 || !write_all(fd, bytes, len) || fsync(fd) || renameat(engine->directory_fd, fresh, engine->directory_fd, name) ||
        fsync(engine->directory_fd))
        error = errno ? errno : EIO;
    if (fd >= 0) close(fd);
    free(bytes);
    if (!error) {
        pthread_mutex_lock(&log->lock);
        if (log->meta_committed < version) log->meta_committed = version;
        pthread_mutex_unlock(&log->lock);
    }
    return error;
}

static value **value_at(plain_log *log, const uint8_t *key, uint64_t len) {
    value **at = &log->values;
    while (*at && !((*at)->key_len == len && memcmp((*at)->key, key, len) == 0)) at = &(*at)->after;
    return at;
}

static void value_free(value *gone) {
    free(gone->key);
    free(gone->bytes);
    free(gone);
}

static bool value_set(plain_log *log, ck_slice key, ck_slice to) {
    value **at = value_at(log, key.at, key.len), *old = *at;
    if (old) {
        *at = old->after;
        value_free(old);
    }
    if (to.len == CK_NO_VALUE) return true;
    value *fresh = calloc(1, sizeof *fresh);
    if (!fresh) return false;
    *fresh = (value){.after = log->values, .key = malloc(key.len + 1), .bytes = malloc(to.len + 1), .key_len = key.len, .len = to.len};
    if (!fresh->key || !fresh->bytes) return value_free(fresh), false;
    if (key.len) memcpy(fresh->key, key.at, key.len);
    if (to.len) memcpy(fresh->bytes, to.at, to.len);
    log->values = fresh;
    return true;
}

/* ---- The index ---- */

static bool index_add(plain_log *log, run one) {
    if (log->count == log->room) {
        size_t room = log->room ? log->room * 2 : 64;
        run *runs = realloc(log->runs, room * sizeof *runs);
        if (!runs) return false;
        log->runs = runs;
        log->room = room;
    }
    log->runs[log->count++] = one;
    return true;
}

/* After runs were removed: their greatest timestamp, and their bytes with headers. */
static void index_sum(plain_log *log) {
    log->max_timestamp = CK_NONE;
    log->bytes = 0;
    for (size_t i = 0; i < log->count; i++) {
        if (log->runs[i].max_timestamp > log->max_timestamp) log->max_timestamp = log->runs[i].max_timestamp;
        log->bytes += sizeof(frame) + log->runs[i].len;
    }
}

/* Returns the first run that reaches past the offset, or count if there is none. */
static size_t index_find(plain_log *log, int64_t offset) {
    size_t low = 0, high = log->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (log->runs[middle].next > offset) high = middle;
        else low = middle + 1;
    }
    return low;
}

/* The log's end if it has only this many runs. */
static int64_t end_after(plain_log *log, size_t count) {
    return count && log->runs[count - 1].next > log->start ? log->runs[count - 1].next : log->start;
}

static void index_cut(plain_log *log, size_t count) {
    log->end = end_after(log, count);
    log->count = count;
}

static int32_t last_epoch(plain_log *log) { return log->count ? log->runs[log->count - 1].epoch : log->start_epoch; }

static void update_usage(plain_log *log) {
    pthread_mutex_lock(&log->engine->lock);
    if (log->entry) log->entry->bytes = log->bytes;
    pthread_mutex_unlock(&log->engine->lock);
}

/* ---- Notes ---- */

static uint32_t note_crc(const note *of) { return crc_add(0, &of->at, sizeof *of - offsetof(note, at)); }

/* With the log's lock held: appends a note to the data file. Returns errno. */
static int note_add(plain_log *log, int64_t end) {
    note fresh = {.magic = NOTE_MAGIC, .at = log->end_at, .synced_at = log->synced_at, .end = end};
    fresh.crc = note_crc(&fresh);
    errno = 0;
    if (pwrite(log->fd, &fresh, sizeof fresh, (off_t)log->end_at) != (ssize_t)sizeof fresh) {
        int error = errno ? errno : ENOSPC;
        if (ftruncate(log->fd, (off_t)log->end_at)) log_fail(log, "taking back a half written note", errno);
        return error;
    }
    log->end_at += sizeof fresh;
    return 0;
}

/* With the log's lock held: everything before this position of the data file was synced. */
static void mark_synced(plain_log *log, uint64_t at) {
    if (log->synced_at >= at) return;
    log->synced_at = at;
    /* If there is no space for the note, the next one says it as well. */
    (void)!note_add(log, log->end);
}

/* ---- The writer's jobs ---- */

static void do_sync(job *of) {
    plain_log *log = of->log;
    ck_result result = {0};
    int status = CK_OK;
    pthread_mutex_lock(&log->lock);
    for (;;) {
        int64_t wanted = of->upto < log->end ? of->upto : log->end;
        if (log->failed) {
            status = failed(log, &result);
            break;
        }
        if (log->durable_end >= wanted) {
            result.offset = log->durable_end;
            break;
        }
        int64_t end = log->end;
        uint64_t cuts = log->cuts, end_at = log->end_at;
        int fd = log->fd; /* only this thread closes it */
        pthread_mutex_unlock(&log->lock);
        int error = fdatasync(fd) ? errno : 0;
        pthread_mutex_lock(&log->lock);
        if (error) log_fail(log, "fdatasync", error);
        /* If the log was truncated or reset during the sync, durable_end is unknown: sync again. */
        /* durable_end may already be greater than end: truncate_prefix raises it to the new start. */
        else if (log->cuts == cuts) {
            if (log->durable_end < end) log->durable_end = end;
            mark_synced(log, end_at);
        }
    }
    pthread_mutex_unlock(&log->lock);
    complete(of->context, status, &result);
}

static void do_commit(job *of) {
    plain_log *log = of->log;
    ck_result result = {0};
    pthread_mutex_lock(&log->lock);
    bool committed = log->meta_committed >= of->meta, broken = log->failed;
    int fd = log->fd;
    pthread_mutex_unlock(&log->lock);
    int error = 0;
    if (!broken && of->flush && fdatasync(fd)) error = errno;
    if (!broken && !error && !committed) error = meta_commit(log);
    pthread_mutex_lock(&log->lock);
    if (error) log_fail(log, "committing a change", error);
    if (of->is_reset) log->uncommitted_resets--;
    int status = log->failed ? failed(log, &result) : CK_OK;
    /* A later truncate_prefix may have moved first_at beyond that of .meta. Its own job returns the space then. */
    uint64_t first_at = log->meta_committed == log->meta_wanted ? log->first_at : 0;
    fd = log->fd;
    pthread_mutex_unlock(&log->lock);
    if (of->old_fd >= 0) {
        char name[NAME_BYTES + 32];
        data_name(name, sizeof name, log->name, of->old_generation);
        close(of->old_fd);
        if (status == CK_OK) unlinkat(log->engine->directory_fd, name, 0);
    }
#ifdef FALLOC_FL_PUNCH_HOLE
    /* Returns the space before the first run to the file system. An error only wastes space. */
    if (status == CK_OK && first_at) (void)!fallocate(fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 0, (off_t)first_at);
#else
    (void)first_at;
#endif
    complete(of->context, status, &result);
}

/* An append after a reset that was not committed yet: it completes after the reset. */
static void do_written(job *of) {
    plain_log *log = of->log;
    ck_result result = {0};
    pthread_mutex_lock(&log->lock);
    int status = log->failed ? failed(log, &result) : CK_OK;
    if (!log->uncommitted_resets) log->written_end = log->end;
    result.offset = log->written_end > of->upto ? log->written_end : of->upto;
    pthread_mutex_unlock(&log->lock);
    complete(of->context, status, &result);
}

static void do_close(job *of) {
    plain_log *log = of->log;
    ck_result result = {0};
    int status = CK_OK;
    pthread_mutex_lock(&log->lock);
    if (!log->failed && fdatasync(log->fd)) log_fail(log, "fdatasync", errno);
    if (!log->failed) {
        log->written_end = log->durable_end = log->end;
        log->synced_at = log->end_at;
        log->meta_wanted++;
    }
    bool broken = log->failed;
    pthread_mutex_unlock(&log->lock);
    int error = broken ? 0 : meta_commit(log);
    pthread_mutex_lock(&log->lock);
    if (error) log_fail(log, "committing the close", error);
    if (log->failed) status = failed(log, &result);
    pthread_mutex_unlock(&log->lock);
    complete(of->context, status, &result);
}

static void writer_run(job *of) {
    switch (of->kind) {
    case JOB_SYNC: do_sync(of); break;
    case JOB_COMMIT: do_commit(of); break;
    case JOB_WRITTEN: do_written(of); break;
    case JOB_CLOSE: do_close(of); break;
    case JOB_READ: break;
    }
}

/* A log closes after its pending reads. The close is queued behind them for the reader thread, which passes it on to
 * the writer thread. */
static void forward_close(job *of) {
    ck_result result = {0};
    if (enqueue(&of->log->engine->writer, *of)) return;
    say_why(&result, "no memory for closing the log", 0);
    complete(of->context, CK_FAILED, &result);
}

/* ---- The reader's jobs ---- */

typedef struct lent_buffer {
    ck_slice *slices;
    uint8_t *bytes;
} lent_buffer;

static void lent_buffer_release(void *owner) {
    lent_buffer *gone = owner;
    free(gone->slices);
    free(gone->bytes);
    free(gone);
}

/* Reads this many bytes, or fewer at the end of the file. Bytes beyond it are zero. Returns -1 after an error. */
static ssize_t read_at(int fd, void *into, size_t len, uint64_t at) {
    size_t got = 0;
    while (got < len) {
        ssize_t some = pread(fd, (uint8_t *)into + got, len - got, (off_t)(at + got));
        if (some < 0 && errno == EINTR) continue;
        if (some < 0) return -1;
        if (some == 0) break;
        got += (size_t)some;
    }
    memset((uint8_t *)into + got, 0, len - got);
    return (ssize_t)got;
}

static void do_read(job *of) {
    plain_log *log = of->log;
    ck_result result = {0};
    int status = CK_OK, fd = -1;
    run *wanted = NULL;
    lent_buffer *out = calloc(1, sizeof *out);
    size_t count = 0;

    pthread_mutex_lock(&log->lock);
    int64_t from = of->range.from;
    size_t first = index_find(log, from);
    if (from < log->start || from > log->end) {
        status = out_of_range(log, &result);
    } else {
        uint64_t bytes = 0;
        for (size_t i = first; i < log->count && log->runs[i].next <= of->range.upto; i++, count++) {
            bytes += log->runs[i].len;
            uint64_t span = log->runs[i].at + log->runs[i].len - log->runs[first].at; /* with notes and truncated runs */
            bool alone = count == 0 && of->range.min_one;
            if (!alone && (bytes > of->range.max_bytes || (count && span > READ_BYTES_MAX))) break;
        }
        wanted = malloc((count + 1) * sizeof *wanted);
        if (wanted && count) memcpy(wanted, log->runs + first, count * sizeof *wanted);
        if (!wanted || !out) status = CK_IO;
        /* A reset may close the file during the read, so the read uses a duplicate descriptor. */
        else if (count && (fd = fcntl(log->fd, F_DUPFD_CLOEXEC, 3)) < 0) status = CK_IO;
        result.offset = count ? log->runs[first].base : from;
        result.next_offset = count ? log->runs[first + count - 1].next : from;
    }
    pthread_mutex_unlock(&log->lock);

    if (status == CK_OK && count) {
        uint64_t at = wanted[0].at, len = wanted[count - 1].at + sizeof(frame) + wanted[count - 1].len - at;
        out->bytes = malloc(len);
        out->slices = malloc(count * sizeof *out->slices);
        if (!out->bytes || !out->slices) status = CK_IO, say_why(&result, "reading", ENOMEM);
        else if (read_at(fd, out->bytes, len, at) < 0) status = CK_IO, say_why(&result, "reading", errno);
        for (size_t i = 0; status == CK_OK && i < count; i++) {
            uint8_t *here = out->bytes + (wanted[i].at - at);
            frame head;
            memcpy(&head, here, sizeof head);
            if (head.base != wanted[i].base || head.len != wanted[i].len ||
                head.crc != crc_add(0, here + CRC_FROM, sizeof head - CRC_FROM + head.len)) {
                /* The run may also have been deleted during the read, which is no damage. */
                pthread_mutex_lock(&log->lock);
                size_t now = index_find(log, wanted[i].base);
                bool still = now < log->count && log->runs[now].base == wanted[i].base && log->runs[now].at == wanted[i].at;
                if (still) {
                    status = CK_CORRUPT;
                    say_why(&result, "a run's checksum is wrong", 0);
                    result.offset = wanted[i].base;
                } else {
                    status = out_of_range(log, &result);
                }
                pthread_mutex_unlock(&log->lock);
            }
            out->slices[i] = (ck_slice){here + sizeof head, wanted[i].len};
        }
        if (status == CK_OK) {
            result.buf = (ck_buf){out->slices, count, len, out, lent_buffer_release};
            out = NULL;
        }
    }
    if (fd >= 0) close(fd);
    free(wanted);
    if (out) lent_buffer_release(out);
    complete(of->context, status, &result);
}

static void reader_run(job *of) {
    if (of->kind == JOB_CLOSE) forward_close(of);
    else do_read(of);
}

/* ---- Calls on a log ---- */

static void log_state(void *handle, ck_state *state) {
    plain_log *log = handle;
    pthread_mutex_lock(&log->lock);
    *state = (ck_state){sizeof *state, last_epoch(log), log->start, log->end, log->written_end, log->durable_end,
                        log->bytes, log->max_timestamp};
    pthread_mutex_unlock(&log->lock);
}

/* Writes a frame at the end of the file. Returns errno. */
static int write_frame(plain_log *log, const frame *head, const ck_append_args *args) {
    struct iovec parts[PARTS_MAX];
    uint64_t at = log->end_at, next = 0;
    bool head_done = false;
    size_t skip = 0; /* bytes of the first part that were written already */
    while (!head_done || next < args->slices_len) {
        int count = 0;
        if (!head_done) parts[count++] = (struct iovec){(void *)head, sizeof *head};
        for (uint64_t i = next; i < args->slices_len && count < PARTS_MAX; i++)
            parts[count++] = (struct iovec){(void *)args->slices[i].at, args->slices[i].len};
        parts[0].iov_base = (uint8_t *)parts[0].iov_base + skip;
        parts[0].iov_len -= skip;
        ssize_t wrote = pwritev(log->fd, parts, count, (off_t)at);
        if (wrote < 0 && errno == EINTR) continue;
        if (wrote < 0) return errno;
        at += (uint64_t)wrote;
        size_t left = (size_t)wrote;
        for (int i = 0; i < count; i++) {
            if (left < parts[i].iov_len) {
                skip = i ? left : skip + left;
                break;
            }
            left -= parts[i].iov_len;
            skip = 0;
            if (!head_done) head_done = true;
            else next++;
        }
    }
    return 0;
}

static int32_t append(void *handle, const ck_append_args *args, uint64_t context, ck_result *result) {
    plain_log *log = handle;
    if (args->bytes > RUN_BYTES_MAX) {
        result->value = RUN_BYTES_MAX;
        return CK_TOO_LARGE;
    }
    pthread_mutex_lock(&log->lock);
    int status = CK_OK;
    if (log->failed) {
        status = failed(log, result);
    } else if (args->base < log->end || args->next_offset <= args->base) {
        result->offset = log->end;
        status = CK_OUT_OF_ORDER;
    } else if (args->epoch < last_epoch(log)) {
        result->value = (uint64_t)last_epoch(log);
        status = CK_FENCED;
    } else {
        frame head = {FRAME_MAGIC, 0, (uint32_t)args->bytes, args->epoch, args->base, args->next_offset, args->max_timestamp};
        head.crc = crc_add(0, (uint8_t *)&head + CRC_FROM, sizeof head - CRC_FROM);
        for (uint64_t i = 0; i < args->slices_len; i++) head.crc = crc_add(head.crc, args->slices[i].at, args->slices[i].len);
        run one = {args->base, args->next_offset, args->max_timestamp, log->end_at, head.len, args->epoch};
        int error = index_add(log, one) ? 0 : ENOMEM;
        if (!error && (error = write_frame(log, &head, args))) {
            log->count--;
            /* Remove a partly written frame, so that it is not mistaken for a run later. */
            if (ftruncate(log->fd, (off_t)log->end_at)) log_fail(log, "taking back a half written run", errno);
        }
        if (error == ENOSPC || error == EDQUOT) {
            status = log->failed ? failed(log, result) : CK_FULL;
        } else if (error) {
            log_fail(log, "writing", error);
            status = failed(log, result);
        } else {
            log->end_at += sizeof head + head.len;
            log->bytes += sizeof head + head.len;
            log->end = args->next_offset;
            if (args->max_timestamp > log->max_timestamp) log->max_timestamp = args->max_timestamp;
            if (log->uncommitted_resets) {
                job written = {.kind = JOB_WRITTEN, .log = log, .context = context, .upto = log->end, .old_fd = -1};
                status = CK_PENDING;
                if (!enqueue(&log->engine->writer, written)) {
                    log_fail(log, "queueing", ENOMEM);
                    status = failed(log, result);
                }
            } else {
                log->written_end = log->end;
                result->offset = log->end;
            }
        }
    }
    pthread_mutex_unlock(&log->lock);
    update_usage(log);
    return status;
}

/* With the log's lock held: queues a job for this call. */
static int enqueue_or_fail(plain_log *log, worker *to, job new_job, ck_result *result) {
    if (enqueue(to, new_job)) return CK_PENDING;
    log_fail(log, "queueing", ENOMEM);
    return failed(log, result);
}

static int32_t sync_log(void *handle, int64_t upto, uint64_t context, ck_result *result) {
    plain_log *log = handle;
    pthread_mutex_lock(&log->lock);
    job new_job = {.kind = JOB_SYNC, .log = log, .context = context, .upto = upto, .old_fd = -1};
    int status = log->failed ? failed(log, result) : enqueue_or_fail(log, &log->engine->writer, new_job, result);
    pthread_mutex_unlock(&log->lock);
    return status;
}

static int32_t read_log(void *handle, const ck_read_args *args, uint64_t context, ck_result *result) {
    plain_log *log = handle;
    job new_job = {.kind = JOB_READ, .log = log, .context = context, .range = *args, .old_fd = -1};
    if (enqueue(&log->engine->reader, new_job)) return CK_PENDING;
    say_why(result, "queueing", ENOMEM);
    return CK_IO;
}

static int32_t truncate_suffix(void *handle, int64_t from, uint64_t context, ck_result *result) {
    plain_log *log = handle;
    pthread_mutex_lock(&log->lock);
    int status;
    size_t first = index_find(log, from);
    bool inside = first < log->count && log->runs[first].base < from && from != log->start;
    if (log->failed) {
        status = failed(log, result);
    } else if (from < log->start || from > log->end || inside) {
        status = out_of_range(log, result);
    } else {
        int error = first < log->count ? note_add(log, end_after(log, first)) : 0;
        if (!error && first < log->count) {
            index_cut(log, first);
            if (log->written_end > log->end) log->written_end = log->end;
            if (log->durable_end > log->end) log->durable_end = log->end;
            log->cuts++;
            index_sum(log);
        }
        job new_job = {.kind = JOB_COMMIT, .log = log, .context = context, .meta = log->meta_wanted, .old_fd = -1, .flush = true};
        if (error) status = status_of(error), say_why(result, "noting the truncation", error);
        else status = enqueue_or_fail(log, &log->engine->writer, new_job, result);
    }
    pthread_mutex_unlock(&log->lock);
    update_usage(log);
    return status;
}

static int32_t truncate_prefix(void *handle, int64_t upto, uint64_t context, ck_result *result) {
    plain_log *log = handle;
    pthread_mutex_lock(&log->lock);
    int status;
    if (log->failed) {
        status = failed(log, result);
    } else if (upto > log->end) {
        status = out_of_range(log, result);
    } else {
        if (upto > log->start) {
            size_t first = index_find(log, upto);
            for (size_t i = log->count; i-- > 0;)
                if (log->runs[i].base < upto) {
                    log->start_epoch = log->runs[i].epoch;
                    break;
                }
            log->first_at = first < log->count ? log->runs[first].at : log->end_at;
            if (first) memmove(log->runs, log->runs + first, (log->count - first) * sizeof *log->runs);
            log->count -= first;
            log->start = upto;
            if (log->written_end < upto) log->written_end = upto;
            if (log->durable_end < upto) log->durable_end = upto;
            index_sum(log);
            log->meta_wanted++;
        }
        job new_job = {.kind = JOB_COMMIT, .log = log, .context = context, .meta = log->meta_wanted, .old_fd = -1};
        status = enqueue_or_fail(log, &log->engine->writer, new_job, result);
    }
    pthread_mutex_unlock(&log->lock);
    update_usage(log);
    return status;
}

static int open_data(engine *engine, const char *name, uint64_t generation, int flags) {
    char file[NAME_BYTES + 32];
    data_name(file, sizeof file, name, generation);
    return openat(engine->directory_fd, file, O_RDWR | O_CLOEXEC | flags, 0640);
}

static int32_t reset(void *handle, int64_t start, uint64_t context, ck_result *result) {
    plain_log *log = handle;
    pthread_mutex_lock(&log->lock);
    int status;
    int fd = log->failed ? -1 : open_data(log->engine, log->name, log->generation + 1, O_CREAT | O_TRUNC);
    if (log->failed) {
        status = failed(log, result);
    } else if (fd < 0) {
        status = status_of(errno);
        say_why(result, "making a file", errno);
    } else {
        job new_job = {.kind = JOB_COMMIT, .log = log, .context = context, .old_fd = log->fd, .old_generation = log->generation,
                     .is_reset = true};
        log->fd = fd;
        log->generation++;
        log->count = 0;
        log->end_at = log->first_at = log->synced_at = log->bytes = 0;
        log->start = log->end = log->written_end = log->durable_end = start;
        log->start_epoch = 0;
        log->max_timestamp = CK_NONE;
        log->cuts++;
        log->uncommitted_resets++;
        new_job.meta = ++log->meta_wanted;
        status = enqueue_or_fail(log, &log->engine->writer, new_job, result);
    }
    pthread_mutex_unlock(&log->lock);
    update_usage(log);
    return status;
}

static int32_t offset_for_timestamp(void *handle, int64_t time, uint64_t context, ck_result *result) {
    (void)context;
    plain_log *log = handle;
    pthread_mutex_lock(&log->lock);
    result->offset = CK_NONE;
    for (size_t i = 0; i < log->count; i++)
        if (log->runs[i].max_timestamp >= time) {
            result->offset = log->runs[i].base;
            break;
        }
    pthread_mutex_unlock(&log->lock);
    return CK_OK;
}

static int32_t meta_put(void *handle, const ck_meta *entries, uint64_t len, uint64_t context, ck_result *result) {
    plain_log *log = handle;
    pthread_mutex_lock(&log->lock);
    for (uint64_t i = 0; i < len && !log->failed; i++)
        if (!value_set(log, entries[i].key, entries[i].value)) log_fail(log, "keeping a value", ENOMEM);
    job new_job = {.kind = JOB_COMMIT, .log = log, .context = context, .meta = ++log->meta_wanted, .old_fd = -1};
    int status = log->failed ? failed(log, result) : enqueue_or_fail(log, &log->engine->writer, new_job, result);
    pthread_mutex_unlock(&log->lock);
    return status;
}

static int32_t meta_get(void *handle, const ck_slice *key, uint64_t context, ck_result *result) {
    (void)context;
    plain_log *log = handle;
    pthread_mutex_lock(&log->lock);
    value *found = *value_at(log, key->at, key->len);
    int status = CK_OK;
    if (found) {
        lent_buffer *out = calloc(1, sizeof *out);
        ck_slice *slices = malloc(sizeof *slices);
        uint8_t *bytes = malloc(found->len + 1);
        if (!out || !slices || !bytes) {
            free(out), free(slices), free(bytes);
            status = CK_IO;
        } else {
            memcpy(bytes, found->bytes, found->len);
            *slices = (ck_slice){bytes, found->len};
            *out = (lent_buffer){slices, bytes};
            result->value = 1;
            result->buf = (ck_buf){slices, 1, found->len, out, lent_buffer_release};
        }
    }
    pthread_mutex_unlock(&log->lock);
    return status;
}

static int32_t log_close(void *handle, uint64_t context, ck_result *result) {
    plain_log *log = handle;
    job new_job = {.kind = JOB_CLOSE, .log = log, .context = context, .old_fd = -1};
    pthread_mutex_lock(&log->lock);
    int status = enqueue_or_fail(log, &log->engine->reader, new_job, result);
    pthread_mutex_unlock(&log->lock);
    return status;
}

/* May be called after engine_close, so it must not use the engine. */
static void log_release(void *handle) {
    plain_log *log = handle;
    if (log->fd >= 0) close(log->fd);
    while (log->values) {
        value *gone = log->values;
        log->values = gone->after;
        value_free(gone);
    }
    free(log->runs);
    pthread_mutex_destroy(&log->lock);
    free(log);
}

/* ---- Opening ---- */

/* The functions below return 1 if they find what they look for, 0 if it is missing or damaged, and -1 after an error,
 * which may pass: a lack of memory or descriptors is no damage. */

static int slurp(engine *engine, const char *name, uint8_t **bytes, size_t *len) {
    int fd = openat(engine->directory_fd, name, O_RDONLY | O_CLOEXEC), found = -1;
    struct stat is;
    if (fd < 0) return errno == ENOENT ? 0 : -1;
    if (fstat(fd, &is) == 0 && (*bytes = malloc((size_t)is.st_size + 1))) {
        *len = (size_t)is.st_size;
        found = read_at(fd, *bytes, *len, 0) < 0 ? -1 : 1;
    }
    close(fd);
    return found;
}

static int meta_load(plain_log *log) {
    char name[NAME_BYTES + 8];
    snprintf(name, sizeof name, "%s.meta", log->name);
    size_t len = 0;
    uint8_t *bytes = NULL;
    int found = slurp(log->engine, name, &bytes, &len);
    meta_head head;
    if (found > 0 && len < sizeof head) found = 0;
    if (found > 0) {
        memcpy(&head, bytes, sizeof head);
        memset(bytes + offsetof(meta_head, crc), 0, sizeof head.crc);
        found = (head.magic == META_MAGIC || head.magic == META_MAGIC_1) && head.crc == crc_add(0, bytes, len);
    }
    if (found > 0) {
        log->start = head.start;
        log->generation = head.generation;
        log->first_at = head.first_at;
        log->synced_at = head.synced_at;
        log->start_epoch = head.start_epoch;
        log->is_first_version = head.magic == META_MAGIC_1;
        size_t at = sizeof head;
        /* value_set prepends, so this reverses the order of the values, which has no meaning. */
        for (uint32_t i = 0; found > 0 && i < head.values; i++) {
            uint64_t key_len = 0, value_len = 0;
            if (len - at >= 16) {
                memcpy(&key_len, bytes + at, 8);
                memcpy(&value_len, bytes + at + 8, 8);
            }
            if (len - at < 16 || key_len > len - at - 16 || value_len > len - at - 16 - key_len) found = 0;
            else if (!value_set(log, (ck_slice){bytes + at + 16, key_len}, (ck_slice){bytes + at + 16 + key_len, value_len})) found = -1;
            at += 16 + key_len + value_len;
        }
    }
    free(bytes);
    return found;
}

static int note_load(int fd, uint64_t at, note *into) {
    if (read_at(fd, into, sizeof *into, at) < 0) return -1;
    return into->magic == NOTE_MAGIC && into->at == at && into->crc == note_crc(into);
}

/* `bytes` is a buffer that grows. */
static int run_load(int fd, uint64_t at, frame *head, uint8_t **bytes) {
    if (read_at(fd, head, sizeof *head, at) < 0) return -1;
    if (head->magic != FRAME_MAGIC || head->len > RUN_BYTES_MAX || head->next <= head->base) return 0;
    uint8_t *larger = realloc(*bytes, head->len + 1);
    if (!larger) return -1;
    *bytes = larger;
    ssize_t got = read_at(fd, larger, head->len, at + sizeof *head);
    if (got < (ssize_t)head->len) return got < 0 ? -1 : 0;
    uint32_t crc = crc_add(0, (uint8_t *)head + CRC_FROM, sizeof *head - CRC_FROM);
    return crc_add(crc, larger, head->len) == head->crc;
}

/* Looks behind a position for the proof that it had been synced: a note, or any whole run in a file of the first version,
 * which wrote no notes. */
static int synced_past(plain_log *log, uint64_t damaged, uint8_t **bytes) {
    uint8_t window[1 << 16];
    for (uint64_t from = damaged + 1;; from += sizeof window - sizeof(note)) {
        ssize_t got = read_at(log->fd, window, sizeof window, from);
        if (got <= 0) return (int)got;
        for (size_t i = 0; i < sizeof window - sizeof(note); i++) {
            uint32_t magic;
            note said;
            frame head;
            memcpy(&magic, window + i, sizeof magic);
            int found = 0;
            if (magic == NOTE_MAGIC && (found = note_load(log->fd, from + i, &said)) > 0) found = said.synced_at > damaged;
            if (magic == FRAME_MAGIC && log->is_first_version) found = run_load(log->fd, from + i, &head, bytes);
            if (found) return found;
        }
    }
}

/* Reads the data file, and removes what a crash has left incomplete at its end. */
static int data_load(plain_log *log, ck_result *result) {
    char name[NAME_BYTES + 32], text[CK_TEXT_BYTES];
    data_name(name, sizeof name, log->name, log->generation);
    struct stat is;
    uint64_t at = log->first_at, size = 0;
    uint8_t *bytes = NULL;
    int found = fstat(log->fd, &is) ? -1 : 1;
    if (found > 0) size = (uint64_t)is.st_size;
    log->end = log->start;
    while (found > 0 && at < size) {
        note said;
        frame head;
        if ((found = note_load(log->fd, at, &said)) > 0) {
            index_cut(log, index_find(log, said.end));
            at += sizeof said;
        } else if (!found && (found = run_load(log->fd, at, &head, &bytes)) > 0) {
            run one = {head.base, head.next, head.max_timestamp, at, head.len, head.epoch};
            if (log->count && head.base < log->end) found = 0;
            else if (head.next > log->start && !index_add(log, one)) found = -1;
            else if (head.next > log->start) log->end = head.next;
            if (found > 0) at += sizeof head + head.len;
        }
    }
    int was_synced = at < log->synced_at;
    if (found == 0 && !was_synced) was_synced = synced_past(log, at, &bytes);
    int status = CK_OK;
    if (found < 0 || was_synced < 0) {
        status = CK_IO;
        say_why(result, "reading the data file", errno);
    } else if (was_synced) {
        status = CK_CORRUPT;
        result->offset = log->end;
        snprintf(text, sizeof text, "%s is damaged at byte %llu, which had been synced", name, (unsigned long long)at);
        say_why(result, text, 0);
    } else if (found == 0) {
        int len = snprintf(text, sizeof text, "%s: removing %llu bytes after offset %lld that a crash left incomplete; they were never synced",
                           name, (unsigned long long)(size - at), (long long)log->end);
        host->log(CK_LOG_WARN, (uint8_t *)text, len < (int)sizeof text ? (uint64_t)len : sizeof text - 1);
        if (ftruncate(log->fd, (off_t)at)) status = CK_IO, say_why(result, "removing an incomplete write", errno);
    }
    free(bytes);
    log->end_at = at;
    index_sum(log);
    /* The data may only be in the page cache. Sync it before it is reported as durable. */
    if (status == CK_OK && fdatasync(log->fd)) status = CK_IO, say_why(result, "fdatasync", errno);
    if (status == CK_OK) mark_synced(log, at);
    log->written_end = log->durable_end = log->end;
    return status;
}

static void name_of(const ck_log_id *id, char *into) {
    for (int i = 0; i < 16; i++) sprintf(into + 2 * i, "%02x", id->topic[i]);
    snprintf(into + 32, NAME_BYTES - 32, "-%d", (int)id->partition);
}

/* With the engine's lock held. Entries are sorted by id, which is the order of engine_list. */
static entry **entry_at(engine *engine, const ck_log_id *id) {
    entry **at = &engine->entries;
    for (; *at; at = &(*at)->after) {
        int topics = memcmp((*at)->id.topic, id->topic, 16);
        if (topics > 0 || (topics == 0 && (*at)->id.partition >= id->partition)) break;
    }
    return at;
}

static bool is_entry(entry *one, const ck_log_id *id) {
    return one && one->id.partition == id->partition && memcmp(one->id.topic, id->topic, 16) == 0;
}

static entry *entry_add(engine *engine, const ck_log_id *id) {
    pthread_mutex_lock(&engine->lock);
    entry **at = entry_at(engine, id), *one = *at;
    if (!is_entry(one, id)) {
        one = calloc(1, sizeof *one);
        if (one) {
            one->after = *at;
            one->id = *id;
            name_of(id, one->name);
            *at = one;
        }
    }
    pthread_mutex_unlock(&engine->lock);
    return one;
}

/* An action on a data file of a log. Returns errno. */
typedef int data_act(engine *of, const char *file, const char *name, uint64_t generation, uint64_t but);

/* Runs an action for each data file of a log. Returns errno of the first failure. */
static int each_data(engine *engine, const char *name, data_act *act, uint64_t but) {
    DIR *files = opendir(engine->directory);
    if (!files) return errno;
    size_t len = strlen(name);
    int error = 0;
    for (struct dirent *file; (file = readdir(files));) {
        unsigned long long generation;
        char after[8];
        if (strncmp(file->d_name, name, len) || file->d_name[len] != '.') continue;
        if (sscanf(file->d_name + len, ".%llu.%7s", &generation, after) != 2 || strcmp(after, "log")) continue;
        int failure = act(engine, file->d_name, name, generation, but);
        if (!error) error = failure;
    }
    closedir(files);
    return error;
}

static int remove_one(engine *engine, const char *file, const char *name, uint64_t generation, uint64_t but) {
    (void)name;
    return generation != but && unlinkat(engine->directory_fd, file, 0) ? errno : 0;
}

static int link_aside(engine *engine, const char *file, const char *name, uint64_t generation, uint64_t but) {
    (void)but;
    char aside[NAME_BYTES + 40];
    snprintf(aside, sizeof aside, "%s.damaged.%llu.log", name, (unsigned long long)generation);
    return linkat(engine->directory_fd, file, engine->directory_fd, aside, 0) ? errno : 0;
}

/* Renames a data file that no .meta names. It may have the only copy of its records. */
static int keep_one(engine *engine, const char *file, const char *name, uint64_t generation, uint64_t but) {
    struct stat is;
    if (fstatat(engine->directory_fd, file, &is, 0)) return errno;
    if (!is.st_size || is.st_nlink > 1) return remove_one(engine, file, name, generation, but);
    char kept[NAME_BYTES + 64];
    snprintf(kept, sizeof kept, "%s.%llu.log.kept-%llu", name, (unsigned long long)generation, (unsigned long long)is.st_ino);
    return renameat(engine->directory_fd, file, engine->directory_fd, kept) ? errno : 0;
}

/* Removes the data files of a log except those of one generation. UINT64_MAX removes all. */
static int remove_data(engine *engine, const char *name, uint64_t but) { return each_data(engine, name, remove_one, but); }

/* Removes the quarantined data of a log. Returns errno. */
static int remove_aside(engine *engine, const char *name) {
    char aside[NAME_BYTES + 16], meta[NAME_BYTES + 24];
    snprintf(aside, sizeof aside, "%s.damaged", name);
    snprintf(meta, sizeof meta, "%s.meta", aside);
    int error = remove_data(engine, aside, UINT64_MAX);
    return !error && unlinkat(engine->directory_fd, meta, 0) && errno != ENOENT ? errno : error;
}

static int32_t log_open(void *of, const ck_log_args *args, ck_log_info *info, ck_result *result) {
    engine *engine = of;
    pthread_mutex_lock(&engine->lock);
    bool there = is_entry(*entry_at(engine, &args->id), &args->id);
    pthread_mutex_unlock(&engine->lock);
    if (!there && args->mode == CK_OPEN_EXISTING) return CK_NOT_FOUND;
    if (there && args->mode == CK_OPEN_CREATE_NEW) return CK_ALREADY_EXISTS;

    plain_log *log = calloc(1, sizeof *log);
    if (!log) return CK_IO;
    pthread_mutex_init(&log->lock, NULL);
    log->engine = engine;
    log->fd = -1;
    log->max_timestamp = CK_NONE;
    name_of(&args->id, log->name);
    int status = CK_OK;
    int found = there ? meta_load(log) : 1;
    if (found <= 0) {
        status = found < 0 ? CK_IO : CK_CORRUPT;
        char text[CK_TEXT_BYTES];
        snprintf(text, sizeof text, found < 0 ? "reading %s.meta" : "%s.meta is missing or damaged", log->name);
        say_why(result, text, found < 0 ? errno : 0);
    }
    if (status == CK_OK) {
        if (!there) each_data(engine, log->name, keep_one, UINT64_MAX);
        log->fd = open_data(engine, log->name, log->generation, there ? 0 : O_CREAT | O_EXCL);
        if (log->fd < 0) {
            status = there && errno == ENOENT ? CK_CORRUPT : status_of(errno);
            say_why(result, "opening the data file", errno);
        }
    }
    if (status == CK_OK && there) status = data_load(log, result);
    if (status == CK_OK && there) remove_data(engine, log->name, log->generation);
    if (status == CK_OK && log->is_first_version) {
        /* The first version would take the notes for incomplete writes. It refuses this .meta. */
        int error = meta_commit(log);
        if (error) {
            status = status_of(error);
            say_why(result, "committing the opening", error);
        }
    }
    if (status == CK_OK && !there) {
        int error = fsync(log->fd) ? errno : meta_commit(log);
        if (error) {
            status = status_of(error);
            say_why(result, "making a log", error);
        }
    }
    if (status == CK_OK && !(log->entry = entry_add(engine, &args->id))) status = CK_IO;
    if (status != CK_OK) {
        log_release(log);
        return status;
    }
    update_usage(log);
    info->log = log;
    return CK_OK;
}

static int32_t log_delete(void *of, const ck_log_id *id, ck_result *result) {
    engine *engine = of;
    pthread_mutex_lock(&engine->lock);
    entry **at = entry_at(engine, id), *gone = is_entry(*at, id) ? *at : NULL;
    if (gone) *at = gone->after;
    pthread_mutex_unlock(&engine->lock);
    char name[NAME_BYTES], meta[NAME_BYTES + 8];
    name_of(id, name);
    snprintf(meta, sizeof meta, "%s.meta", name);
    int error = 0;
    if (gone) {
        if (unlinkat(engine->directory_fd, meta, 0) && errno != ENOENT) error = errno;
        if (!error) remove_data(engine, name, UINT64_MAX);
        free(gone);
    }
    int aside = remove_aside(engine, name);
    if (!error) error = aside;
    if (!error && fsync(engine->directory_fd)) error = errno;
    if (error) say_why(result, "deleting a log", error);
    return error ? status_of(error) : gone ? CK_OK : CK_NOT_FOUND;
}

static int32_t log_set_aside(void *of, const ck_log_id *id, ck_result *result) {
    engine *engine = of;
    pthread_mutex_lock(&engine->lock);
    bool there = is_entry(*entry_at(engine, id), id);
    pthread_mutex_unlock(&engine->lock);
    if (!there) return CK_NOT_FOUND;
    char name[NAME_BYTES], meta[NAME_BYTES + 8], aside[NAME_BYTES + 16];
    name_of(id, name);
    snprintf(meta, sizeof meta, "%s.meta", name);
    snprintf(aside, sizeof aside, "%s.damaged.meta", name);
    /* Link the data files to their new names first. Renaming .meta then removes the log; its old names are deleted
     * below. */
    int error = remove_aside(engine, name);
    if (!error) error = each_data(engine, name, link_aside, 0);
    if (!error && fsync(engine->directory_fd)) error = errno;
    if (!error && renameat(engine->directory_fd, meta, engine->directory_fd, aside)) error = errno;
    if (error) {
        say_why(result, "setting a log aside", error);
        return status_of(error);
    }
    pthread_mutex_lock(&engine->lock);
    entry **at = entry_at(engine, id), *gone = *at;
    *at = gone->after;
    pthread_mutex_unlock(&engine->lock);
    free(gone);
    remove_data(engine, name, UINT64_MAX);
    if (fsync(engine->directory_fd)) {
        say_why(result, "setting a log aside", errno);
        return CK_IO;
    }
    char text[CK_TEXT_BYTES];
    snprintf(text, sizeof text, "%s/%s.damaged.*", engine->directory, name);
    say_why(result, text, 0);
    return CK_OK;
}

static int32_t engine_list(void *of, ck_result *result) {
    engine *engine = of;
    pthread_mutex_lock(&engine->lock);
    uint64_t count = 0;
    for (entry *each = engine->entries; each; each = each->after) count++;
    lent_buffer *out = calloc(1, sizeof *out);
    ck_slice *slices = malloc(sizeof *slices);
    ck_log_id *ids = malloc((count + 1) * sizeof *ids);
    int status = CK_OK;
    if (!out || !slices || !ids) {
        free(out), free(slices), free(ids);
        status = CK_IO;
    } else {
        uint64_t i = 0;
        for (entry *each = engine->entries; each; each = each->after) ids[i++] = each->id;
        *slices = (ck_slice){(uint8_t *)ids, count * sizeof *ids};
        *out = (lent_buffer){slices, (uint8_t *)ids};
        result->buf = (ck_buf){slices, 1, slices->len, out, lent_buffer_release};
    }
    pthread_mutex_unlock(&engine->lock);
    return status;
}

static void engine_usage(void *of, ck_usage *usage) {
    engine *engine = of;
    pthread_mutex_lock(&engine->lock);
    for (entry *each = engine->entries; each; each = each->after) {
        usage->logs++;
        usage->bytes += each->bytes;
    }
    pthread_mutex_unlock(&engine->lock);
    struct statvfs device;
    if (statvfs(engine->directory, &device) == 0) {
        usage->has_device = 1;
        usage->device_total_bytes = (uint64_t)device.f_blocks * device.f_frsize;
        usage->device_free_bytes = (uint64_t)device.f_bavail * device.f_frsize;
    }
}

/* Finds all existing logs by their .meta files. */
static bool find_logs(engine *engine) {
    DIR *files = opendir(engine->directory);
    if (!files) return false;
    for (struct dirent *file; (file = readdir(files));) {
        ck_log_id id = {0};
        int partition, used = 0, digits = 0;
        unsigned byte;
        while (digits < 16 && sscanf(file->d_name + 2 * digits, "%2x", &byte) == 1) id.topic[digits++] = (uint8_t)byte;
        if (digits != 16 || sscanf(file->d_name + 32, "-%d.meta%n", &partition, &used) != 1 || used == 0 || file->d_name[32 + used])
            continue;
        id.partition = partition;
        entry *one = entry_add(engine, &id);
        plain_log probe = {.engine = engine};
        struct stat is;
        int fd = -1;
        if (one) snprintf(probe.name, sizeof probe.name, "%s", one->name);
        if (one && meta_load(&probe) > 0 && (fd = open_data(engine, one->name, probe.generation, 0)) >= 0 && fstat(fd, &is) == 0)
            one->bytes = (uint64_t)is.st_size > probe.first_at ? (uint64_t)is.st_size - probe.first_at : 0;
        if (fd >= 0) close(fd);
        while (probe.values) {
            value *gone = probe.values;
            probe.values = gone->after;
            value_free(gone);
        }
    }
    closedir(files);
    return true;
}

static int32_t engine_start(const ck_start_args *args, ck_engine_info *info, ck_result *result) {
    engine *fresh = calloc(1, sizeof *fresh);
    if (!fresh || !(fresh->directory = strndup((const char *)args->directory.at, args->directory.len))) return free(fresh), CK_IO;
    pthread_mutex_init(&fresh->lock, NULL);
    fresh->lock_fd = -1;
    fresh->directory_fd = open(fresh->directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fresh->directory_fd >= 0) fresh->lock_fd = openat(fresh->directory_fd, "LOCK", O_RDWR | O_CREAT | O_CLOEXEC, 0640);
    const char *trouble = NULL;
    if (fresh->lock_fd < 0) trouble = "opening the directory";
    else if (flock(fresh->lock_fd, LOCK_EX | LOCK_NB)) trouble = "another engine uses the directory";
    else if (!find_logs(fresh)) trouble = "looking for logs";
    else if (!worker_start(&fresh->writer, writer_run)) trouble = "starting a thread";
    else if (!worker_start(&fresh->reader, reader_run)) {
        trouble = "starting a thread";
        worker_end(&fresh->writer);
    }
    if (trouble) {
        say_why(result, trouble, errno);
        if (fresh->lock_fd >= 0) close(fresh->lock_fd);
        if (fresh->directory_fd >= 0) close(fresh->directory_fd);
        free(fresh->directory);
        free(fresh);
        return CK_IO;
    }
    info->engine = fresh;
    info->survives = CK_SURVIVES_POWER_LOSS;
    info->run_bytes_max = RUN_BYTES_MAX;
    return CK_OK;
}

static int32_t engine_close(void *of, ck_result *result) {
    (void)result;
    engine *gone = of;
    worker_end(&gone->reader);
    worker_end(&gone->writer);
    while (gone->entries) {
        entry *one = gone->entries;
        gone->entries = one->after;
        free(one);
    }
    close(gone->lock_fd);
    close(gone->directory_fd);
    free(gone->directory);
    free(gone);
    return CK_OK;
}

static ck_plugin table = {
    .magic = CK_MAGIC,
    .struct_size = sizeof table,
    .abi_major = CK_ABI_MAJOR,
    .abi_minor = CK_ABI_MINOR,
    .capabilities = CK_CAP_SET_ASIDE,
    .name = {(const uint8_t *)"plain-c", 7},
    .version = {(const uint8_t *)"1.0.0", 5},
    .engine_start = engine_start,
    .engine_close = engine_close,
    .engine_list = engine_list,
    .engine_usage = engine_usage,
    .log_open = log_open,
    .log_delete = log_delete,
    .log_state = log_state,
    .append = append,
    .sync = sync_log,
    .read = read_log,
    .truncate_suffix = truncate_suffix,
    .truncate_prefix = truncate_prefix,
    .reset = reset,
    .offset_for_timestamp = offset_for_timestamp,
    .meta_put = meta_put,
    .meta_get = meta_get,
    .log_close = log_close,
    .log_release = log_release,
    .log_set_aside = log_set_aside,
};

const ck_plugin *chronik_plugin_v1(const ck_host *of) {
    if (of->magic != CK_MAGIC || of->abi_major != CK_ABI_MAJOR) return NULL;
    host = of;
    crc_prepare();
    return &table;
}
