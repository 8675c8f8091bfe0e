/*
 * The calls on an open log. Each one checks its arguments, changes the index and queues a job, all under the log's
 * lock. So changes take effect in the order of the calls. Only replace_append and replace_commit wait for their jobs.
 */
#include "engine.h"

#include <stdlib.h>

/* ---- Parts of calls. The caller holds the log's lock. ---- */

/* Keeps the first reason. */
void log_fail(open_log *log, const ck_result *why) {
    if (log->has_failed) return;
    log->has_failed = true;
    log->failure = *why;
}

int32_t log_failure(const open_log *log, ck_result *result) {
    return report(result, CK_FAILED, "%s", (const char *)log->failure.text);
}

static int32_t fail_without_memory(open_log *log, ck_result *result) {
    report_no_memory(result);
    log_fail(log, result);
    return CK_FAILED;
}

static int32_t log_out_of_range(const open_log *log, ck_result *result) {
    result->offset = log->index.start;
    result->next_offset = log->index.end;
    return CK_OUT_OF_RANGE;
}

static int32_t check_usable(const open_log *log, ck_result *result) {
    if (log->is_closed) return CK_CLOSED;
    return log->has_failed ? log_failure(log, result) : CK_OK;
}

/* A change that is accepted and then cannot be written makes the log fail. So the free space is checked before. */
static int32_t check_changeable(const open_log *log, uint64_t values_bytes, ck_result *result) {
    int32_t status = check_usable(log, result);
    uint64_t bytes = values_bytes + log->index.count * sizeof(listed_segment);
    return status == CK_OK && !engine_has_room_for_change(log->engine, bytes) ? CK_FULL : status;
}

int32_t log_choose_runs(const open_log *log, job *call, ck_result *result) {
    const ck_read_args *range = &call->read.range;
    if (range->from < log->index.start || range->from > log->index.end) return log_out_of_range(log, result);
    size_t count = index_select(&log->index, range, NULL);
    run *runs = realloc(call->read.runs, (count + 1) * sizeof *runs);
    if (!runs) return report_no_memory(result);
    call->read.runs = runs;
    call->read.count = index_select(&log->index, range, runs);
    call->read.cuts = log->index.cuts;
    return CK_OK;
}

void log_set_share(open_log *log, share now) {
    log->engine->bytes += now.bytes - log->share.bytes;
    log->engine->memory_bytes += now.memory_bytes - log->share.memory_bytes;
    log->engine->promised_bytes += now.promised_bytes - log->share.promised_bytes;
    log->share = now;
}

void log_update_share(open_log *log) {
    share now = {
        .bytes = (int64_t)log->index.bytes,
        .memory_bytes = (int64_t)(log->index.runs * sizeof(run) + CACHE_BYTES),
        /* A checkpoint copies the write-ahead log into the database. */
        .promised_bytes = (int64_t)(log->queued_bytes * ROOM_PER_BYTE + log->wal_bytes),
    };
    log_set_share(log, now);
}

static void enqueue(open_log *log, job *added) {
    if (added->kind == JOB_ADD_RUN) log->queued_bytes += RUN_OVERHEAD_BYTES + added->add.run.bytes;
    log_update_share(log);
    /* A sync needs no writer if everything is written. */
    bool is_written = !log->to_write.is_scheduled && !log->index.has_changed;
    queue_push(added->kind == JOB_SYNC && is_written ? &log->to_sync : &log->to_write, added);
}

/* Queues a job that completes with a callback. */
static int32_t submit(open_log *log, job call, ck_result *result) {
    job *copy = malloc(sizeof *copy);
    /* The index may have changed already. A failed log never stores that change. */
    if (!copy) return fail_without_memory(log, result);
    *copy = call;
    enqueue(log, copy);
    return CK_PENDING;
}

/* Queues a job and waits for it. The lock is released meanwhile. */
static int32_t submit_and_wait(open_log *log, job call, ck_result *result) {
    call.is_awaited = true;
    enqueue(log, &call);
    while (!call.is_done) pthread_cond_wait(&log->job_done, &log->lock);
    return call.result.status == CK_OK ? CK_OK : log_failure(log, result);
}

/* ---- Appends and reads ---- */

void log_state(void *handle, ck_state *state) {
    open_log *log = handle;
    pthread_mutex_lock(&log->lock);
    state->last_epoch = index_last_epoch(&log->index);
    state->start = log->index.start;
    state->end = log->index.end;
    state->written_end = log->written_end;
    state->durable_end = log->durable_end;
    state->bytes = log->index.bytes;
    state->max_timestamp = log->index.max_timestamp;
    pthread_mutex_unlock(&log->lock);
}

static int32_t append_locked(open_log *log, const ck_append_args *args, uint64_t context, ck_result *result) {
    int32_t status = check_usable(log, result);
    if (status != CK_OK) return status;
    if (args->base < log->index.end || args->next_offset <= args->base) {
        result->offset = log->index.end;
        return CK_OUT_OF_ORDER;
    }
    if (args->epoch < index_last_epoch(&log->index)) {
        result->value = (uint64_t)index_last_epoch(&log->index);
        return CK_FENCED;
    }
    if (args->bytes > RUN_BYTES_MAX) {
        result->value = RUN_BYTES_MAX;
        return CK_TOO_LARGE;
    }
    if (!engine_has_room_for_run(log->engine, args->bytes)) return CK_FULL;
    job call = {.kind = JOB_ADD_RUN, .context = context, .add = {run_of(args), args->slices, args->slices_len}};
    if (!index_append(&log->index, &call.add.run, log->segment_bytes)) return fail_without_memory(log, result);
    return submit(log, call, result);
}

int32_t log_append(void *handle, const ck_append_args *args, uint64_t context, ck_result *result) {
    open_log *log = handle;
    pthread_mutex_lock(&log->lock);
    int32_t status = append_locked(log, args, context, result);
    pthread_mutex_unlock(&log->lock);
    return status;
}

/* For the calls that do not use the index. */
static int32_t submit_call(open_log *log, job call, ck_result *result) {
    pthread_mutex_lock(&log->lock);
    int32_t status = check_usable(log, result);
    if (status == CK_OK) status = submit(log, call, result);
    pthread_mutex_unlock(&log->lock);
    return status;
}

int32_t log_sync(void *handle, int64_t upto, uint64_t context, ck_result *result) {
    (void)upto; /* one sync covers everything that was appended */
    return submit_call(handle, (job){.kind = JOB_SYNC, .context = context}, result);
}

/* The read is queued behind the appends, so it finds each run that was accepted. The rows of segments that are dropped
 * meanwhile are deleted only after it. */
int32_t log_read(void *handle, const ck_read_args *args, uint64_t context, ck_result *result) {
    open_log *log = handle;
    job call = {.kind = JOB_READ, .context = context, .read.range = *args};
    pthread_mutex_lock(&log->lock);
    int32_t status = check_usable(log, result);
    if (status == CK_OK) status = log_choose_runs(log, &call, result);
    if (status == CK_OK) status = submit(log, call, result);
    pthread_mutex_unlock(&log->lock);
    if (status != CK_PENDING) free(call.read.runs);
    return status;
}

int32_t log_offset_for_timestamp(void *handle, int64_t time, uint64_t context, ck_result *result) {
    (void)context;
    open_log *log = handle;
    pthread_mutex_lock(&log->lock);
    result->offset = index_find_timestamp(&log->index, time);
    pthread_mutex_unlock(&log->lock);
    return CK_OK;
}

int32_t log_meta_put(void *handle, const ck_meta *entries, uint64_t entries_len, uint64_t context, ck_result *result) {
    open_log *log = handle;
    uint64_t bytes = 0;
    for (uint64_t e = 0; e < entries_len; e++) {
        if (entries[e].value.len != CK_NO_VALUE) bytes += entries[e].key.len + entries[e].value.len;
    }
    job call = {.kind = JOB_PUT_VALUES, .context = context, .put = {entries, entries_len}};
    pthread_mutex_lock(&log->lock);
    int32_t status = check_changeable(log, bytes, result);
    if (status == CK_OK) status = submit(log, call, result);
    pthread_mutex_unlock(&log->lock);
    return status;
}

int32_t log_meta_get(void *handle, const ck_slice *key, uint64_t context, ck_result *result) {
    return submit_call(handle, (job){.kind = JOB_GET_VALUE, .context = context, .key = *key}, result);
}

/* ---- Truncations ---- */

static void keep_within(const run_index *index, int64_t *offset) {
    if (*offset > index->end) *offset = index->end;
    if (*offset < index->start) *offset = index->start;
}

static int32_t truncate_with(bool (*change)(run_index *, int64_t), open_log *log, int64_t offset, uint64_t context,
                             ck_result *result) {
    pthread_mutex_lock(&log->lock);
    int32_t status = check_changeable(log, 0, result);
    if (status == CK_OK && !change(&log->index, offset)) status = log_out_of_range(log, result);
    if (status == CK_OK) {
        /* A running transaction or sync covers the removed runs, not those that will get their offsets. */
        keep_within(&log->index, &log->writing_end);
        keep_within(&log->index, &log->written_end);
        keep_within(&log->index, &log->syncing_end);
        keep_within(&log->index, &log->durable_end);
        status = submit(log, (job){.kind = JOB_SYNC, .context = context}, result);
    }
    pthread_mutex_unlock(&log->lock);
    return status;
}

int32_t log_truncate_suffix(void *handle, int64_t offset, uint64_t context, ck_result *result) {
    return truncate_with(index_truncate_suffix, handle, offset, context, result);
}

int32_t log_truncate_prefix(void *handle, int64_t offset, uint64_t context, ck_result *result) {
    return truncate_with(index_truncate_prefix, handle, offset, context, result);
}

int32_t log_reset(void *handle, int64_t offset, uint64_t context, ck_result *result) {
    return truncate_with(index_reset, handle, offset, context, result);
}

/* ---- Segments ---- */

uint64_t log_segments(void *handle, ck_segment *into, uint64_t room) {
    open_log *log = handle;
    pthread_mutex_lock(&log->lock);
    const run_index *index = &log->index;
    uint64_t count = index->count;
    for (uint64_t s = 0; s < count && s < room; s++) {
        const segment *each = index->segments[s];
        into[s] = (ck_segment){.base = each->base,
                               .end = segment_last(each)->next,
                               .bytes = each->bytes,
                               .max_timestamp = each->max_timestamp,
                               .sealed = each->is_sealed};
    }
    /* The list ends with the segment that receives appends. The index has none until the first append to it. */
    if (count == 0 || index->segments[count - 1]->is_sealed) {
        if (count < room) into[count] = (ck_segment){.base = index->end, .end = index->end, .max_timestamp = CK_NONE};
        count++;
    }
    pthread_mutex_unlock(&log->lock);
    return count;
}

/* The next transaction stores the change. */
void log_roll(void *handle) {
    open_log *log = handle;
    pthread_mutex_lock(&log->lock);
    index_roll(&log->index);
    pthread_mutex_unlock(&log->lock);
}

void log_set_segment_bytes(void *handle, uint64_t segment_bytes) {
    open_log *log = handle;
    pthread_mutex_lock(&log->lock);
    log->segment_bytes = segment_bytes;
    pthread_mutex_unlock(&log->lock);
}

/* ---- Replacement ---- */

/* The new runs are rows of a segment that no snapshot lists before the commit. After a crash, store_open finds such
 * rows and has them deleted. */
typedef struct replacement {
    open_log *log;
    int64_t from;
    int64_t upto;
    uint64_t version; /* of the index at the beginning */
    segment *fresh;   /* NULL after the commit */
} replacement;

static int32_t begin_locked(open_log *log, int64_t from, int64_t upto, void **begun, ck_result *result) {
    int32_t status = check_usable(log, result);
    if (status != CK_OK) return status;
    size_t first;
    size_t last;
    if (!index_find_sealed(&log->index, from, upto, &first, &last)) return log_out_of_range(log, result);
    if (upto > log->durable_end) return log_out_of_range(log, result);
    replacement *handle = malloc(sizeof *handle);
    segment *fresh = handle ? segment_new(&log->index, from) : NULL;
    if (!fresh) {
        free(handle);
        return report_no_memory(result);
    }
    *handle = (replacement){.log = log, .from = from, .upto = upto, .version = log->index.version, .fresh = fresh};
    *begun = handle;
    return CK_OK;
}

int32_t replace_begin(void *handle, int64_t from, int64_t upto, void **begun, ck_result *result) {
    open_log *log = handle;
    pthread_mutex_lock(&log->lock);
    int32_t status = begin_locked(log, from, upto, begun, result);
    pthread_mutex_unlock(&log->lock);
    return status;
}

static bool may_follow(const replacement *in, const run *added) {
    if (!in->fresh || added->next <= added->base || added->next > in->upto) return false;
    if (in->fresh->count == 0) return added->base >= in->from;
    const run *before = segment_last(in->fresh);
    return added->base >= before->next && added->epoch >= before->epoch;
}

static int32_t add_locked(replacement *to, const ck_append_args *args, ck_result *result) {
    open_log *log = to->log;
    int32_t status = check_usable(log, result);
    if (status != CK_OK) return status;
    if (args->bytes > RUN_BYTES_MAX) return report(result, CK_IO, "a run of a replacement is too large");
    job call = {.kind = JOB_ADD_RUN, .add = {run_of(args), args->slices, args->slices_len}};
    if (!may_follow(to, &call.add.run)) return log_out_of_range(log, result);
    if (!engine_has_room_for_run(log->engine, args->bytes)) return CK_FULL;
    if (!segment_add(to->fresh, &call.add.run)) return report_no_memory(result);
    return submit_and_wait(log, call, result);
}

int32_t replace_append(void *handle, const ck_append_args *args, ck_result *result) {
    replacement *to = handle;
    pthread_mutex_lock(&to->log->lock);
    int32_t status = add_locked(to, args, result);
    pthread_mutex_unlock(&to->log->lock);
    return status;
}

static int32_t commit_locked(replacement *of, ck_result *result) {
    open_log *log = of->log;
    int32_t status = check_changeable(log, 0, result);
    if (status != CK_OK) return status;
    if (!of->fresh || of->fresh->count == 0) return log_out_of_range(log, result);
    size_t first;
    size_t last;
    if (!index_find_sealed(&log->index, of->from, of->upto, &first, &last)) return log_out_of_range(log, result);
    /* After a truncation, other runs may have filled the same offsets again. */
    for (size_t s = first; s <= last; s++) {
        if (log->index.segments[s]->version > of->version) return log_out_of_range(log, result);
    }
    const run *old_last = segment_last(log->index.segments[last]);
    const run *new_last = segment_last(of->fresh);
    if (new_last->next != old_last->next || new_last->epoch != old_last->epoch) return log_out_of_range(log, result);
    index_replace(&log->index, first, last, of->fresh);
    of->fresh = NULL;
    return submit_and_wait(log, (job){.kind = JOB_SYNC}, result);
}

int32_t replace_commit(void *handle, ck_result *result) {
    replacement *of = handle;
    pthread_mutex_lock(&of->log->lock);
    int32_t status = commit_locked(of, result);
    pthread_mutex_unlock(&of->log->lock);
    return status;
}

void replace_release(void *handle) {
    replacement *of = handle;
    open_log *log = of->log;
    pthread_mutex_lock(&log->lock);
    if (of->fresh) {
        index_drop(&log->index, of->fresh);
        if (!log->is_closed) queue_schedule(&log->to_write);
    }
    pthread_mutex_unlock(&log->lock);
    free(of);
}

/* ---- Closing ---- */

int32_t log_close(void *handle, uint64_t context, ck_result *result) {
    (void)result;
    open_log *log = handle;
    pthread_mutex_lock(&log->lock);
    log->is_closed = true;
    log->close_job = (job){.kind = JOB_CLOSE, .context = context};
    enqueue(log, &log->close_job);
    pthread_mutex_unlock(&log->lock);
    return CK_PENDING;
}

/* May be called after engine_close, so it must not use the engine. */
void log_release(void *handle) {
    open_log *log = handle;
    index_free(&log->index);
    pthread_cond_destroy(&log->job_done);
    pthread_mutex_destroy(&log->lock);
    free(log);
}
