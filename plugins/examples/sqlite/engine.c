/*
 * The function table, and the lifecycle calls. They may block, so they do their work on the caller's thread.
 *
 * The engine's directory has a directory for each log, whose NAME is the topic's id and the partition:
 *
 *   NAME          a log. It exists if and only if this directory does.
 *   NAME.new      a log that is being created
 *   NAME.deleted  a log that is being deleted
 *   NAME.damaged  a quarantined log; never read
 *
 * Each call changes which logs exist with one rename, and then syncs the engine's directory. So it is atomic and
 * durable. engine_start removes what an interrupted call has left.
 */
#include "engine.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define ENGINE_NAME "sqlite"
#define ENGINE_VERSION "1.0.0"

#define NAME_BYTES 48                          /* a slash, 32 digits, a hyphen and a partition */
#define DIRECTORY_BYTES_MAX (PATH_BYTES - 100) /* leaves room for NAME, a suffix and a file of SQLite */
#define RESERVE_BYTES (2 * MIB)                /* runs leave this free, so that truncations can return space */
#define CHANGE_BYTES (256 * KIB)               /* enough for a small transaction, or for a new log */
#define APPENDS_IN_FLIGHT_MAX 4096             /* with the next limit, bounds a log's queue and a transaction */
#define APPEND_BYTES_IN_FLIGHT_MAX (8 * MIB)

const ck_host *host;

/* ---- Free space ---- */

/* If the free space is unknown, the write is tried. */
static bool has_free_bytes(const engine *of, uint64_t bytes) {
    struct statvfs device;
    if (fstatvfs(of->directory_fd, &device) != 0 || device.f_blocks == 0) return true;
    return (uint64_t)device.f_bavail * device.f_frsize >= bytes;
}

bool engine_has_room_for_run(const engine *of, uint64_t bytes) {
    return has_free_bytes(of, RESERVE_BYTES + (uint64_t)of->promised_bytes + bytes * ROOM_PER_BYTE);
}

bool engine_has_room_for_change(const engine *of, uint64_t bytes) {
    return has_free_bytes(of, CHANGE_BYTES + bytes * ROOM_PER_BYTE);
}

/* ---- Directories ---- */

/* The name begins with a slash. */
static void name_of(const ck_log_id *id, char name[NAME_BYTES]) {
    name[0] = '/';
    for (int i = 0; i < 16; i++) snprintf(name + 1 + 2 * i, 3, "%02x", id->topic[i]);
    snprintf(name + 33, NAME_BYTES - 33, "-%" PRId32, id->partition);
}

static void directory_of(const engine *of, const ck_log_id *id, char path[PATH_BYTES]) {
    char name[NAME_BYTES];
    name_of(id, name);
    path_join(path, of->directory, name);
}

/* Returns what follows NAME in a file's name, or NULL if that does not begin with a NAME. */
static const char *parse_name(const char *file, ck_log_id *id) {
    *id = (ck_log_id){0};
    if (strspn(file, "0123456789abcdef") != 32 || file[32] != '-') return NULL;
    for (int i = 0; i < 16; i++) sscanf(file + 2 * i, "%2" SCNx8, &id->topic[i]);
    id->partition = (int32_t)strtol(file + 33, NULL, 10);
    char name[NAME_BYTES];
    name_of(id, name);
    size_t len = strlen(name + 1);
    return strncmp(file, name + 1, len) == 0 ? file + len : NULL;
}

/* Finds the ids of the directories with this suffix. The caller frees them, also after an error. */
static int32_t find_directories(const engine *of, const char *suffix, ck_log_id **ids, size_t *count, ck_result *result) {
    *ids = NULL;
    *count = 0;
    DIR *files = opendir(of->directory);
    if (!files) return report_errno(result, "list", of->directory);
    int32_t status = CK_OK;
    size_t room = 0;
    for (;;) {
        errno = 0;
        struct dirent *file = readdir(files);
        if (!file) {
            if (errno != 0) status = report_errno(result, "list", of->directory);
            break;
        }
        ck_log_id id;
        const char *rest = parse_name(file->d_name, &id);
        if (!rest || strcmp(rest, suffix) != 0) continue;
        if (*count == room) {
            room = room ? 2 * room : 16;
            ck_log_id *larger = realloc(*ids, room * sizeof id);
            if (!larger) {
                status = report_no_memory(result);
                break;
            }
            *ids = larger;
        }
        (*ids)[(*count)++] = id;
    }
    closedir(files);
    return status;
}

/* Returns CK_OK, CK_NOT_FOUND or an error. */
static int32_t find_log(const char *directory, ck_result *result) {
    struct stat found;
    if (stat(directory, &found) == 0) return CK_OK;
    return errno == ENOENT ? CK_NOT_FOUND : report_errno(result, "examine", directory);
}

static int32_t create_log(engine *in, const char *directory, ck_result *result) {
    if (!engine_has_room_for_change(in, 0)) return CK_FULL;
    char unfinished[PATH_BYTES];
    path_join(unfinished, directory, ".new");
    int32_t status = remove_directory(unfinished, result);
    if (status == CK_OK && mkdir(unfinished, 0750) != 0) status = report_errno(result, "create", unfinished);
    if (status == CK_OK) status = store_create(unfinished, result);
    if (status == CK_OK && rename(unfinished, directory) != 0) status = report_errno(result, "rename", unfinished);
    if (status != CK_OK) {
        remove_directory(unfinished, &(ck_result){0});
        return status;
    }
    in->logs++;
    return CK_OK;
}

/* Ends the existence of a log: its directory takes the place of `target`. */
static int32_t move_log(engine *in, const char *directory, const char *target, ck_result *result) {
    int32_t status = find_log(directory, result);
    if (status == CK_OK) status = remove_directory(target, result);
    if (status != CK_OK) return status;
    if (rename(directory, target) != 0) return report_errno(result, "rename", directory);
    in->logs--;
    in->bytes -= store_noted_bytes(target);
    return sync_path(in->directory, result);
}

/* ---- Logs ---- */

static int32_t log_open(void *handle, const ck_log_args *args, ck_log_info *info, ck_result *result) {
    engine *in = handle;
    char directory[PATH_BYTES];
    directory_of(in, &args->id, directory);
    int32_t status = find_log(directory, result);
    if (status == CK_OK && args->mode == CK_OPEN_CREATE_NEW) return CK_ALREADY_EXISTS;
    if (status == CK_NOT_FOUND && args->mode != CK_OPEN_EXISTING) status = create_log(in, directory, result);
    /* Also for a log that exists: an earlier call may have failed between its rename and this sync. */
    if (status == CK_OK) status = sync_path(in->directory, result);
    if (status != CK_OK) return status;

    open_log *log = calloc(1, sizeof *log);
    if (!log) return report_no_memory(result);
    pthread_mutex_init(&log->lock, NULL);
    pthread_cond_init(&log->job_done, NULL);
    log->engine = in;
    path_join(log->directory, directory, "");
    log->segment_bytes = args->segment_bytes;
    log->to_write = (queue){.log = log, .pool = &in->writers};
    log->to_sync = (queue){.log = log, .pool = &in->syncers};
    log->share.bytes = store_noted_bytes(directory); /* how a closed log is counted */
    status = store_open(directory, &log->store, &log->index, result);
    if (status != CK_OK) {
        log_release(log);
        return status;
    }

    pthread_mutex_lock(&log->lock);
    log->written_end = log->index.end;
    log->durable_end = log->index.end;
    log->written_commits = store_commits(log->store);
    log->synced_commits = log->written_commits;
    log_update_share(log);
    if (store_needs_sweep(log->store)) queue_schedule(&log->to_write);
    pthread_mutex_unlock(&log->lock);
    info->log = log;
    info->appends_in_flight_max = APPENDS_IN_FLIGHT_MAX;
    info->append_bytes_in_flight_max = APPEND_BYTES_IN_FLIGHT_MAX;
    return CK_OK;
}

static int32_t log_delete(void *handle, const ck_log_id *id, ck_result *result) {
    engine *in = handle;
    char directory[PATH_BYTES];
    char deleted[PATH_BYTES];
    char aside[PATH_BYTES];
    directory_of(in, id, directory);
    path_join(deleted, directory, ".deleted");
    path_join(aside, directory, ".damaged");
    int32_t moved = move_log(in, directory, deleted, result);
    if (moved != CK_OK && moved != CK_NOT_FOUND) return moved;
    int32_t status = remove_directory(deleted, result);
    if (status == CK_OK) status = remove_directory(aside, result);
    if (status == CK_OK) status = sync_path(in->directory, result);
    return status == CK_OK ? moved : status;
}

static int32_t log_set_aside(void *handle, const ck_log_id *id, ck_result *result) {
    engine *in = handle;
    char directory[PATH_BYTES];
    char aside[PATH_BYTES];
    directory_of(in, id, directory);
    path_join(aside, directory, ".damaged");
    int32_t status = move_log(in, directory, aside, result);
    return status == CK_OK ? report(result, CK_OK, "%s", aside) : status;
}

/* ---- The engine ---- */

static int compare_ids(const void *left, const void *right) {
    const ck_log_id *one = left;
    const ck_log_id *other = right;
    int by_topic = memcmp(one->topic, other->topic, sizeof one->topic);
    if (by_topic != 0) return by_topic;
    return (one->partition > other->partition) - (one->partition < other->partition);
}

static int32_t engine_list(void *handle, ck_result *result) {
    ck_log_id *ids;
    size_t count;
    int32_t status = find_directories(handle, "", &ids, &count, result);
    uint8_t *bytes = status == CK_OK ? buffer_new(&result->buf, count * sizeof *ids) : NULL;
    if (status == CK_OK && !bytes) status = report_no_memory(result);
    if (status == CK_OK && count > 0) {
        qsort(ids, count, sizeof *ids, compare_ids);
        memcpy(bytes, ids, count * sizeof *ids);
    }
    free(ids);
    return status;
}

/* A total can be too low if the files of a closed log were changed or damaged. */
static uint64_t not_negative(int64_t total) { return total > 0 ? (uint64_t)total : 0; }

static void engine_usage(void *handle, ck_usage *usage) {
    engine *of = handle;
    usage->logs = not_negative(of->logs);
    usage->bytes = not_negative(of->bytes);
    usage->memory_bytes = not_negative(of->memory_bytes);
    struct statvfs device;
    if (fstatvfs(of->directory_fd, &device) != 0 || device.f_blocks == 0) return;
    usage->has_device = 1;
    usage->device_total_bytes = (uint64_t)device.f_blocks * device.f_frsize;
    usage->device_free_bytes = (uint64_t)device.f_bavail * device.f_frsize;
}

static int32_t remove_unfinished(engine *in, const char *suffix, ck_result *result) {
    ck_log_id *ids;
    size_t count;
    int32_t status = find_directories(in, suffix, &ids, &count, result);
    for (size_t i = 0; i < count && status == CK_OK; i++) {
        char directory[PATH_BYTES];
        char unfinished[PATH_BYTES];
        directory_of(in, &ids[i], directory);
        path_join(unfinished, directory, suffix);
        status = remove_directory(unfinished, result);
    }
    free(ids);
    return status;
}

static int32_t count_logs(engine *of, ck_result *result) {
    ck_log_id *ids;
    size_t count;
    int32_t status = find_directories(of, "", &ids, &count, result);
    for (size_t i = 0; i < count; i++) {
        char directory[PATH_BYTES];
        directory_of(of, &ids[i], directory);
        of->logs++;
        of->bytes += store_noted_bytes(directory);
    }
    free(ids);
    return status;
}

static int32_t take_directory(engine *of, ck_result *result) {
    of->directory_fd = open(of->directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (of->directory_fd < 0) return report_errno(result, "open", of->directory);
    if (flock(of->directory_fd, LOCK_EX | LOCK_NB) != 0) {
        if (errno == EWOULDBLOCK) return report(result, CK_IO, "another engine uses %s", of->directory);
        return report_errno(result, "lock", of->directory);
    }
    /* A killed process may have renamed a directory, and not synced that yet. */
    int32_t status = sync_path(of->directory, result);
    if (status == CK_OK) status = remove_unfinished(of, ".new", result);
    if (status == CK_OK) status = remove_unfinished(of, ".deleted", result);
    return status == CK_OK ? count_logs(of, result) : status;
}

static int32_t engine_close(void *handle, ck_result *result) {
    (void)result;
    engine *closed = handle;
    pool_stop(&closed->writers);
    pool_stop(&closed->syncers);
    if (closed->directory_fd >= 0) close(closed->directory_fd);
    free(closed);
    return CK_OK;
}

static int32_t engine_start(const ck_start_args *args, ck_engine_info *info, ck_result *result) {
    /* A JSON object has a key if it has a quotation mark. */
    if (args->options.len > 0 && memchr(args->options.at, '"', args->options.len)) {
        return report(result, CK_INVALID, "this engine has no options: remove them");
    }
    if (args->directory.len > DIRECTORY_BYTES_MAX) {
        return report(result, CK_INVALID, "the directory's path has %" PRIu64 " bytes, and SQLite allows %d: use a shorter one",
                      args->directory.len, DIRECTORY_BYTES_MAX);
    }
    if (!sqlite3_threadsafe()) return report(result, CK_INVALID, "this SQLite was built without threads: use another build");
    engine *started = calloc(1, sizeof *started);
    if (!started) return report_no_memory(result);
    memcpy(started->directory, args->directory.at, args->directory.len);
    int writers_error = pool_start(&started->writers, writer_turn);
    int syncers_error = pool_start(&started->syncers, syncer_turn);
    int error = writers_error ? writers_error : syncers_error;
    int32_t status = take_directory(started, result);
    if (status == CK_OK && error) status = report(result, CK_IO, "cannot start a thread: %s", strerror(error));
    if (status != CK_OK) {
        engine_close(started, result);
        return status;
    }
    info->engine = started;
    info->survives = CK_SURVIVES_POWER_LOSS;
    info->run_bytes_max = RUN_BYTES_MAX;
    return CK_OK;
}

static const ck_plugin table = {
    .magic = CK_MAGIC,
    .struct_size = sizeof table,
    .abi_major = CK_ABI_MAJOR,
    .abi_minor = CK_ABI_MINOR,
    .capabilities = CK_CAP_SEGMENTS | CK_CAP_SET_ASIDE | CK_CAP_REPLACE,
    .name = {(const uint8_t *)ENGINE_NAME, sizeof ENGINE_NAME - 1},
    .version = {(const uint8_t *)ENGINE_VERSION, sizeof ENGINE_VERSION - 1},
    .engine_start = engine_start,
    .engine_close = engine_close,
    .engine_list = engine_list,
    .engine_usage = engine_usage,
    .log_open = log_open,
    .log_delete = log_delete,
    .log_state = log_state,
    .append = log_append,
    .sync = log_sync,
    .read = log_read,
    .truncate_suffix = log_truncate_suffix,
    .truncate_prefix = log_truncate_prefix,
    .reset = log_reset,
    .offset_for_timestamp = log_offset_for_timestamp,
    .meta_put = log_meta_put,
    .meta_get = log_meta_get,
    .segments = log_segments,
    .roll = log_roll,
    .set_segment_bytes = log_set_segment_bytes,
    .log_close = log_close,
    .log_release = log_release,
    .log_set_aside = log_set_aside,
    .replace_begin = replace_begin,
    .replace_append = replace_append,
    .replace_commit = replace_commit,
    .replace_release = replace_release,
};

const ck_plugin *chronik_plugin_v1(const ck_host *of) {
    if (of->magic != CK_MAGIC || of->abi_major != CK_ABI_MAJOR) return NULL;
    host = of;
    return &table;
}
