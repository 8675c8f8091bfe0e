/*
 * The threads that write, read and sync. Each log has a queue for the writers and one for the syncers. A thread takes
 * all jobs of a queue at once, so jobs that arrive together share a transaction or a sync. A slow sync does not delay
 * appends and reads.
 *
 * A log's lock is taken before a pool's lock. The host may free a log as soon as its close has completed, so no thread
 * uses a log after it has passed on or completed the close.
 */
#include "engine.h"

#include <signal.h>
#include <stdlib.h>

/* The size of the write-ahead log at which it is copied into the database. This is also SQLite's default. */
#define CHECKPOINT_BYTES (4 * MIB)

/* ---- Pools ---- */

static void *pool_work(void *argument) {
    pool *workers = argument;
    pthread_mutex_lock(&workers->lock);
    while (workers->first || !workers->is_stopping) {
        queue *taken = workers->first;
        if (!taken) {
            pthread_cond_wait(&workers->changed, &workers->lock);
            continue;
        }
        workers->first = taken->next_in_pool;
        pthread_mutex_unlock(&workers->lock);
        workers->turn(taken->log);
        pthread_mutex_lock(&workers->lock);
    }
    pthread_mutex_unlock(&workers->lock);
    return NULL;
}

/* Returns an error number. Call pool_stop also after an error. */
int pool_start(pool *workers, void (*turn)(open_log *log)) {
    pthread_mutex_init(&workers->lock, NULL);
    pthread_cond_init(&workers->changed, NULL);
    workers->turn = turn;
    /* The broker handles all signals, so the threads inherit a mask that blocks them. */
    sigset_t all;
    sigset_t before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    int error = 0;
    while (error == 0 && workers->threads_count < POOL_THREADS) {
        error = pthread_create(&workers->threads[workers->threads_count], NULL, pool_work, workers);
        if (error == 0) workers->threads_count++;
    }
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return error;
}

void pool_stop(pool *workers) {
    pthread_mutex_lock(&workers->lock);
    workers->is_stopping = true;
    pthread_cond_broadcast(&workers->changed);
    pthread_mutex_unlock(&workers->lock);
    for (size_t t = 0; t < workers->threads_count; t++) pthread_join(workers->threads[t], NULL);
    pthread_cond_destroy(&workers->changed);
    pthread_mutex_destroy(&workers->lock);
}

/* ---- Queues. The caller holds the log's lock. ---- */

static void pool_add(pool *workers, queue *jobs) {
    pthread_mutex_lock(&workers->lock);
    jobs->next_in_pool = NULL;
    if (workers->first) workers->last->next_in_pool = jobs;
    else workers->first = jobs;
    workers->last = jobs;
    pthread_mutex_unlock(&workers->lock);
}

void queue_schedule(queue *jobs) {
    if (jobs->is_scheduled) return;
    jobs->is_scheduled = true;
    pool_add(jobs->pool, jobs);
    /* Without the pool's lock, which the woken thread needs at once. */
    pthread_cond_signal(&jobs->pool->changed);
}

void queue_push(queue *jobs, job *added) {
    added->next = NULL;
    if (jobs->first) jobs->last->next = added;
    else jobs->first = added;
    jobs->last = added;
    queue_schedule(jobs);
}

static job *queue_take(queue *jobs) {
    job *first = jobs->first;
    jobs->first = NULL;
    return first;
}

/* A queue with more work goes to the end of the pool, so that other logs get their turns. No thread is woken, because
 * the caller returns to the pool. */
static void queue_end_turn(queue *jobs, bool has_other_work) {
    jobs->is_scheduled = jobs->first || has_other_work;
    if (jobs->is_scheduled) pool_add(jobs->pool, jobs);
}

/* ---- Completion ---- */

static void complete(uint64_t context, ck_result result) {
    result.struct_size = sizeof result;
    host->complete(context, &result);
}

/* Completes any job but the close. The job is gone afterwards. */
static void finish(open_log *log, job *done) {
    if (done->is_awaited) {
        pthread_mutex_lock(&log->lock);
        done->is_done = true;
        pthread_cond_broadcast(&log->job_done);
        pthread_mutex_unlock(&log->lock);
    } else {
        complete(done->context, done->result);
        free(done);
    }
}

/* ---- The writer ---- */

static int32_t read_runs(store *db, job *call) {
    const run *runs = call->read.runs;
    size_t count = call->read.count;
    ck_result *result = &call->result;
    result->offset = count ? runs[0].base : call->read.range.from;
    result->next_offset = count ? runs[count - 1].next : call->read.range.from;
    if (count == 0) return CK_OK;
    uint64_t bytes = 0;
    for (size_t r = 0; r < count; r++) bytes += runs[r].bytes;
    uint8_t *at = buffer_new(&result->buf, bytes);
    if (!at) return report_no_memory(result);
    for (size_t r = 0; r < count; r++) {
        int32_t status = store_read_run(db, &runs[r], at, result);
        if (status != CK_OK) {
            buffer_free(&result->buf);
            result->offset = runs[r].base;
            return status;
        }
        at += runs[r].bytes;
    }
    return CK_OK;
}

/* Stores the jobs' rows and the snapshot in one transaction. */
static int32_t write_jobs(store *db, const job *jobs, const snapshot *of, ck_result *why) {
    bool has_work = of->has_changed;
    for (const job *each = jobs; each; each = each->next) {
        if (each->kind == JOB_ADD_RUN || each->kind == JOB_PUT_VALUES) has_work = true;
    }
    if (!has_work) return CK_OK;
    int32_t status = store_begin(db, why);
    for (const job *each = jobs; each && status == CK_OK; each = each->next) {
        if (each->kind == JOB_ADD_RUN) {
            status = store_add_run(db, &each->add.run, each->add.slices, each->add.slices_len, why);
        } else if (each->kind == JOB_PUT_VALUES) {
            status = store_put_values(db, each->put.entries, each->put.entries_len, why);
        }
    }
    return status == CK_OK ? store_commit(db, of, why) : status;
}

static void fail_writing(open_log *log, int32_t status, const ck_result *why) {
    if (status == CK_CORRUPT) store_mark_damaged(log->store);
    pthread_mutex_lock(&log->lock);
    log_fail(log, why);
    pthread_mutex_unlock(&log->lock);
}

/* With the log's lock held, after the transaction: passes on the jobs that need a sync, and returns those that the
 * writer completes. The close is in neither group. */
static job *sort_jobs(open_log *log, job *jobs) {
    job *own = NULL;
    job **own_end = &own;
    while (jobs && jobs->kind != JOB_CLOSE) {
        job *each = jobs;
        jobs = each->next;
        if (each->kind == JOB_SYNC || each->kind == JOB_PUT_VALUES) {
            queue_push(&log->to_sync, each);
            continue;
        }
        if (each->kind == JOB_ADD_RUN) {
            log->queued_bytes -= RUN_OVERHEAD_BYTES + each->add.run.bytes;
            /* A later truncation may have lowered written_end already. */
            each->result.offset = log->written_end > each->add.run.next ? log->written_end : each->add.run.next;
        }
        if (log->has_failed) each->result.status = log_failure(log, &each->result);
        each->next = NULL;
        *own_end = each;
        own_end = &each->next;
    }
    return own;
}

/* Reads come after the transaction, because SQLite may roll a transaction back if a read in it fails. */
static void finish_own_jobs(open_log *log, job *jobs) {
    while (jobs) {
        job *each = jobs;
        jobs = each->next;
        ck_result *result = &each->result;
        if (each->kind == JOB_READ) {
            if (result->status == CK_OK) result->status = read_runs(log->store, each);
            free(each->read.runs);
        } else if (each->kind == JOB_GET_VALUE && result->status == CK_OK) {
            result->status = store_get_value(log->store, each->key, result);
        }
        finish(log, each);
    }
}

/* Does one step of returning space to the device. Returns whether another step should follow at once. */
static bool reclaim_space(open_log *log) {
    store *db = log->store;
    ck_result why = {0};
    bool sweeps = store_needs_sweep(db);
    int32_t status = sweeps ? store_sweep(db, &why) : CK_OK;
    bool has_more = status == CK_OK && store_needs_sweep(db);
    if ((status == CK_OK || status == CK_FULL) && store_wal_bytes(db) > 0) {
        /* The database's file shrinks only at a checkpoint. */
        bool has_swept_all = sweeps && !has_more;
        bool is_nearly_full = !engine_has_room_for_run(log->engine, 0);
        if (has_swept_all || is_nearly_full || store_wal_bytes(db) >= CHECKPOINT_BYTES) {
            status = store_checkpoint(db, is_nearly_full, &why);
        }
    }
    /* Both steps lose nothing if the device is full. The log's next turn repeats them. */
    if (status != CK_OK && status != CK_FULL) fail_writing(log, status, &why);
    return has_more;
}

void writer_turn(open_log *log) {
    ck_result why = {0};
    snapshot taken;

    pthread_mutex_lock(&log->lock);
    job *jobs = queue_take(&log->to_write);
    bool closes = log->is_closed;
    if (!index_snapshot(&log->index, &taken)) {
        report_no_memory(&why);
        log_fail(log, &why);
    }
    for (job *each = jobs; each; each = each->next) {
        /* This transaction may overwrite rows that the read has chosen. */
        bool is_outdated = each->kind == JOB_READ && each->read.cuts != log->index.cuts;
        if (is_outdated) each->result.status = log_choose_runs(log, each, &each->result);
    }
    log->writing_end = log->index.end;
    bool has_failed = log->has_failed;
    pthread_mutex_unlock(&log->lock);

    int32_t status = has_failed ? CK_OK : write_jobs(log->store, jobs, &taken, &why);
    if (status != CK_OK) fail_writing(log, status, &why);
    store_discard(log->store, taken.dropped);
    free(taken.sealed);

    pthread_mutex_lock(&log->lock);
    has_failed = log->has_failed;
    if (!has_failed) {
        log->written_end = log->writing_end;
        log->written_commits = store_commits(log->store);
    }
    jobs = sort_jobs(log, jobs);
    log->wal_bytes = store_wal_bytes(log->store);
    log_update_share(log);
    pthread_mutex_unlock(&log->lock);

    finish_own_jobs(log, jobs);
    bool has_more = !closes && !has_failed && reclaim_space(log);

    pthread_mutex_lock(&log->lock);
    log->wal_bytes = store_wal_bytes(log->store);
    log_update_share(log);
    if (closes) queue_push(&log->to_sync, &log->close_job);
    else queue_end_turn(&log->to_write, has_more || (log->index.dropped && !has_failed));
    pthread_mutex_unlock(&log->lock);
}

/* ---- The syncer ---- */

/* The writer has had its last turn, so the syncer may use the connection. */
static void close_log(open_log *log) {
    ck_result result = log->close_job.result;
    if (result.status == CK_OK) {
        /* The log is durable already. Without a checkpoint it only needs more space. */
        int32_t status = store_checkpoint(log->store, true, &result);
        if (status != CK_OK && status != CK_FULL) result.status = CK_FAILED;
    }
    store_close(log->store);
    share closed = {.bytes = store_noted_bytes(log->directory)};
    pthread_mutex_lock(&log->lock);
    log_set_share(log, closed);
    pthread_mutex_unlock(&log->lock);
    complete(log->close_job.context, result);
}

void syncer_turn(open_log *log) {
    pthread_mutex_lock(&log->lock);
    job *jobs = queue_take(&log->to_sync);
    int64_t commits = log->written_commits;
    uint64_t bytes = log->index.bytes;
    log->syncing_end = log->written_end;
    bool needs_sync = !log->has_failed && commits > log->synced_commits;
    pthread_mutex_unlock(&log->lock);

    ck_result why = {0};
    int32_t status = needs_sync ? store_sync(log->store, commits, bytes, &why) : CK_OK;

    pthread_mutex_lock(&log->lock);
    if (status != CK_OK) log_fail(log, &why);
    if (!log->has_failed) {
        log->durable_end = log->syncing_end;
        log->synced_commits = commits;
    }
    for (job *each = jobs; each; each = each->next) {
        each->result.offset = log->durable_end;
        if (log->has_failed) each->result.status = log_failure(log, &each->result);
    }
    pthread_mutex_unlock(&log->lock);

    while (jobs) {
        job *each = jobs;
        jobs = each->next;
        if (each->kind == JOB_CLOSE) {
            close_log(log);
            return;
        }
        finish(log, each);
    }

    pthread_mutex_lock(&log->lock);
    queue_end_turn(&log->to_sync, false);
    pthread_mutex_unlock(&log->lock);
}
