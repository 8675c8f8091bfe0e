/*
 * A storage engine on SQLite, with segments, their replacement, and quarantine. Read the files in this order:
 *
 *   engine.h  this overview, and the types that the files share
 *   engine.c  the function table, and the calls that create, open, delete and quarantine logs
 *   log.c     the calls on an open log
 *   index.c   a log's runs and segments in memory; no locks and no I/O
 *   jobs.c    the threads that write, read and sync
 *   store.h   the files of a log, and how damage in them is found
 *   store.c   reads and changes a log's database; all SQL is here
 *   open.c    creates and opens a log's database, and loads the index from it
 *   files.c   checksums, syncs, and the texts and buffers of results
 *
 * Each log has a directory with a database of its own. So damage concerns one log, and one rename creates, deletes or
 * quarantines a log.
 *
 * SQLite blocks, and the calls on a log must not. So a change has three steps:
 *
 *   1. The call changes the index and queues a job.                                   This moves end.
 *   2. A writer takes all jobs of the log and a snapshot of the index, and stores
 *      them in one transaction, without a sync. Appends and reads complete.           This moves written_end.
 *   3. A syncer syncs the database's write-ahead log. All other calls complete.       This moves durable_end.
 *
 * Invariants:
 *   - A row belongs to the log only if the stored snapshot lists it. So a truncation, a reset or a replacement changes
 *     only the snapshot, and is atomic. The rows of dropped segments are deleted later, a few at a time.
 *   - At most one writer and one syncer work on a log at a time. Only the writer uses the database's connection.
 *   - No lock is held while a thread waits for the device.
 *   - After a failed write or sync, the log stores no change and its jobs return CK_FAILED, until it is opened again.
 */
#ifndef ENGINE_H
#define ENGINE_H

#define _GNU_SOURCE
#include "chronik_plugin.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>

#define KIB UINT64_C(1024)
#define MIB (1024 * KIB)

#define RUN_BYTES_MAX (64 * MIB) /* a writer copies a whole run; SQLite's own limit is 1 GB */
#define RUN_OVERHEAD_BYTES 48    /* about what a row needs beside the run's bytes */
#define ROOM_PER_BYTE 3          /* a byte is in the write-ahead log and in the database, and pages are not full */
#define CACHE_BYTES (256 * KIB)  /* SQLite's cache for each log; the operating system caches the rest */
#define PATH_BYTES 512           /* SQLite opens no longer path */

extern const ck_host *host;

/* ---- index.c ---- */

/* A run's row has the id `number of its segment * IDS_PER_SEGMENT + position in the segment`. */
#define IDS_PER_SEGMENT INT64_C(1000000000)
#define SEGMENT_NUMBERS (INT64_MAX / IDS_PER_SEGMENT)

typedef struct run {
    int64_t id;
    int64_t base;
    int64_t next; /* the last offset + 1 */
    int64_t max_timestamp;
    uint32_t bytes;
    int32_t epoch;
} run;

typedef struct segment {
    int64_t number; /* unique in the log; says nothing about the order of segments */
    int64_t base;
    int64_t max_timestamp;
    uint64_t bytes;
    uint64_t version; /* of the index when the segment was added or truncated */
    bool is_sealed;
    run *runs;
    size_t count;
    size_t room;
    struct segment *next_dropped;
} segment;

/* Each segment has a run that reaches past start. All but the last one are sealed. */
typedef struct run_index {
    segment **segments;
    size_t count;
    size_t room;
    int64_t start;
    int32_t start_epoch; /* the last epoch of a log without runs */
    int64_t next_number;
    uint64_t version;
    uint64_t cuts; /* counts the truncations inside a segment, after which ids are used again */
    /* These follow from the segments. */
    int64_t end;
    int64_t max_timestamp;
    uint64_t bytes;
    uint64_t runs;
    /* These describe the time since the last snapshot. */
    bool has_changed;
    bool sealed_have_changed;
    segment *dropped;
} run_index;

typedef struct listed_segment {
    int64_t number;
    int64_t base;
    int64_t runs;
} listed_segment;

/* Says which rows belong to the log. */
typedef struct snapshot {
    bool has_changed;
    int64_t start;
    int32_t start_epoch;
    listed_segment open;    /* the segment that is not sealed; it has no runs if there is none */
    listed_segment *sealed; /* NULL if they have not changed */
    size_t sealed_count;
    segment *dropped;
} snapshot;

/* Functions that allocate return false or NULL if memory is lacking. */
run run_of(const ck_append_args *args);
segment *segment_new(run_index *index, int64_t base);
bool segment_add(segment *to, run *added);
const run *segment_last(const segment *of);
void segments_free(segment *first);
bool index_add_segment(run_index *index, segment *added);
void index_drop(run_index *index, segment *dropped);
void index_recount(run_index *index);
int32_t index_last_epoch(const run_index *index);
bool index_append(run_index *index, run *added, uint64_t segment_bytes);
void index_roll(run_index *index);
bool index_truncate_suffix(run_index *index, int64_t offset);
bool index_truncate_prefix(run_index *index, int64_t offset);
bool index_reset(run_index *index, int64_t offset);
int64_t index_find_timestamp(const run_index *index, int64_t time);
size_t index_select(const run_index *index, const ck_read_args *range, run *into);
bool index_find_sealed(const run_index *index, int64_t from, int64_t upto, size_t *first, size_t *last);
void index_replace(run_index *index, size_t first, size_t last, segment *fresh);
bool index_snapshot(run_index *index, snapshot *into);
void index_free(run_index *index);

/* ---- open.c ---- */

typedef struct store store;

/* Functions with a result return a status, and write the reason for an error to the result. */
int32_t store_create(const char *directory, ck_result *result);
int32_t store_open(const char *directory, store **opened, run_index *index, ck_result *result);
void store_close(store *db);
void store_mark_damaged(store *db);

/* ---- store.c ---- */

int64_t store_noted_bytes(const char *directory);
int32_t store_begin(store *db, ck_result *result);
int32_t store_add_run(store *db, const run *added, const ck_slice *slices, uint64_t slices_len, ck_result *result);
int32_t store_put_values(store *db, const ck_meta *entries, uint64_t entries_len, ck_result *result);
int32_t store_commit(store *db, const snapshot *of, ck_result *result);
int64_t store_commits(const store *db);
int32_t store_sync(store *db, int64_t commits, uint64_t bytes, ck_result *result);
int32_t store_read_run(store *db, const run *wanted, uint8_t *into, ck_result *result);
int32_t store_get_value(store *db, ck_slice key, ck_result *result);
void store_discard(store *db, segment *dropped);
bool store_needs_sweep(const store *db);
int32_t store_sweep(store *db, ck_result *result);
uint64_t store_wal_bytes(const store *db);
int32_t store_checkpoint(store *db, bool shrinks_wal, ck_result *result);

/* ---- jobs.c ---- */

#define POOL_THREADS 8 /* so many logs can be written at the same time, and as many synced */

typedef struct engine engine;
typedef struct open_log open_log;

typedef enum job_kind {
    JOB_ADD_RUN,    /* completes when the run is written */
    JOB_READ,       /* completes when the jobs before it are written */
    JOB_GET_VALUE,  /* likewise */
    JOB_PUT_VALUES, /* completes when the values are durable */
    JOB_SYNC,       /* completes when everything before it is durable, also a change of the index */
    JOB_CLOSE,      /* likewise; it is the log's last job */
} job_kind;

/* A pending call. The memory that its slices and entries point to is the host's, and valid until it completes. */
typedef struct job {
    struct job *next;
    job_kind kind;
    uint64_t context;
    bool is_awaited; /* its caller waits for is_done, so there is no callback */
    bool is_done;
    ck_result result;
    union {
        struct {
            run run;
            const ck_slice *slices;
            uint64_t slices_len;
        } add;
        struct {
            ck_read_args range;
            run *runs;
            size_t count;
            uint64_t cuts; /* of the index when the runs were chosen */
        } read;
        struct {
            const ck_meta *entries;
            uint64_t entries_len;
        } put;
        ck_slice key;
    };
} job;

/* The jobs of one log that wait for one pool. */
typedef struct queue {
    open_log *log;
    struct pool *pool;
    job *first;
    job *last;
    bool is_scheduled; /* it waits in the pool, or a thread works on it */
    struct queue *next_in_pool;
} queue;

/* Threads that work on queues in turns. */
typedef struct pool {
    pthread_mutex_t lock;
    pthread_cond_t changed;
    queue *first;
    queue *last;
    bool is_stopping;
    void (*turn)(open_log *log);
    pthread_t threads[POOL_THREADS];
    size_t threads_count;
} pool;

int pool_start(pool *workers, void (*turn)(open_log *log));
void pool_stop(pool *workers);
void queue_schedule(queue *jobs);
void queue_push(queue *jobs, job *added);
void writer_turn(open_log *log);
void syncer_turn(open_log *log);

/* ---- log.c ---- */

/* What a log adds to the totals of its engine. */
typedef struct share {
    int64_t bytes;
    int64_t memory_bytes;
    int64_t promised_bytes;
} share;

struct open_log {
    engine *engine; /* invalid once the log is closed */
    char directory[PATH_BYTES];
    store *store;
    int64_t synced_commits; /* only the syncer uses it */

    pthread_mutex_t lock; /* protects the fields below */
    pthread_cond_t job_done;
    run_index index;
    uint64_t segment_bytes;
    int64_t writing_end; /* becomes written_end when the running transaction is committed */
    int64_t written_end;
    int64_t syncing_end; /* becomes durable_end when the running sync returns */
    int64_t durable_end;
    int64_t written_commits;
    queue to_write;
    queue to_sync;
    job close_job; /* a close must not fail for lack of memory */
    uint64_t queued_bytes;
    uint64_t wal_bytes;
    share share;
    bool is_closed;
    bool has_failed;
    ck_result failure;
};

void log_fail(open_log *log, const ck_result *why);
int32_t log_failure(const open_log *log, ck_result *result);
int32_t log_choose_runs(const open_log *log, job *call, ck_result *result);
void log_set_share(open_log *log, share now);
void log_update_share(open_log *log);

/* The functions of the table; chronik_plugin.h describes them. */
void log_state(void *handle, ck_state *state);
int32_t log_append(void *handle, const ck_append_args *args, uint64_t context, ck_result *result);
int32_t log_sync(void *handle, int64_t upto, uint64_t context, ck_result *result);
int32_t log_read(void *handle, const ck_read_args *args, uint64_t context, ck_result *result);
int32_t log_truncate_suffix(void *handle, int64_t offset, uint64_t context, ck_result *result);
int32_t log_truncate_prefix(void *handle, int64_t offset, uint64_t context, ck_result *result);
int32_t log_reset(void *handle, int64_t offset, uint64_t context, ck_result *result);
int32_t log_offset_for_timestamp(void *handle, int64_t time, uint64_t context, ck_result *result);
int32_t log_meta_put(void *handle, const ck_meta *entries, uint64_t entries_len, uint64_t context, ck_result *result);
int32_t log_meta_get(void *handle, const ck_slice *key, uint64_t context, ck_result *result);
uint64_t log_segments(void *handle, ck_segment *into, uint64_t room);
void log_roll(void *handle);
void log_set_segment_bytes(void *handle, uint64_t segment_bytes);
int32_t log_close(void *handle, uint64_t context, ck_result *result);
void log_release(void *handle);
int32_t replace_begin(void *handle, int64_t from, int64_t upto, void **begun, ck_result *result);
int32_t replace_append(void *handle, const ck_append_args *args, ck_result *result);
int32_t replace_commit(void *handle, ck_result *result);
void replace_release(void *handle);

/* ---- engine.c ---- */

struct engine {
    char directory[PATH_BYTES];
    int directory_fd;
    pool writers;
    pool syncers;
    _Atomic int64_t logs;
    _Atomic int64_t bytes;
    _Atomic int64_t memory_bytes;
    _Atomic int64_t promised_bytes; /* of the device's free space, for accepted runs */
};

bool engine_has_room_for_run(const engine *of, uint64_t bytes);
bool engine_has_room_for_change(const engine *of, uint64_t bytes);

/* ---- files.c ---- */

uint32_t crc_add(uint32_t crc, const void *bytes, size_t len);
void path_join(char into[PATH_BYTES], const char *first, const char *second);
int sync_file(int fd);
int32_t sync_path(const char *path, ck_result *result);
int32_t remove_directory(const char *path, ck_result *result);
__attribute__((format(printf, 3, 4))) int32_t report(ck_result *result, int32_t status, const char *format, ...);
int32_t report_errno(ck_result *result, const char *action, const char *path);
int32_t report_no_memory(ck_result *result);
uint8_t *buffer_new(ck_buf *into, uint64_t len);
void buffer_free(ck_buf *buf);

#endif
