/* Creates, opens and closes a log's database. An opening verifies the database, and loads the index from it. */
#include "store.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

/* ---- Loading the index ---- */

static int32_t load_head(store *db, ck_result *result) {
    sqlite3_stmt *row = db->statements[GET_HEAD];
    bool exists = sqlite3_step(row) == SQLITE_ROW;
    for (int column = 0; exists && column < H_COLUMNS; column++) db->head[column] = sqlite3_column_int64(row, column);
    int32_t status = end_statement(db, row, result);
    if (status != CK_OK) return status;
    if (!exists || db->head[H_CRC] != crc_of_head(db)) return damaged(db, "the table head", result);
    if (db->head[H_FORMAT] != FORMAT) {
        return report(result, CK_IO, "format %" PRId64 " needs a later version of the plug-in, in %s",
                      db->head[H_FORMAT], db->directory);
    }
    return verify_commits(db, result);
}

static int32_t load_runs(store *db, segment *into, int64_t count, ck_result *result) {
    int64_t ids[] = {into->number * IDS_PER_SEGMENT, into->number * IDS_PER_SEGMENT + count};
    sqlite3_stmt *rows = with_numbers(db, LIST_RUNS, ids, COUNT(ids));
    bool has_memory = true;
    bool is_intact = true;
    while (has_memory && is_intact && sqlite3_step(rows) == SQLITE_ROW) {
        run loaded = {.base = sqlite3_column_int64(rows, 0),
                      .next = sqlite3_column_int64(rows, 1),
                      .epoch = sqlite3_column_int(rows, 2),
                      .max_timestamp = sqlite3_column_int64(rows, 3),
                      .bytes = (uint32_t)sqlite3_column_int64(rows, 4)};
        has_memory = segment_add(into, &loaded);
        is_intact = head_crc(&loaded) == sqlite3_column_int64(rows, 5);
    }
    int32_t status = end_statement(db, rows, result);
    if (status != CK_OK) return status;
    if (!has_memory) return report_no_memory(result);
    return is_intact && (int64_t)into->count == count ? CK_OK : damaged(db, "the table runs", result);
}

/* A segment that has rows. New segments get higher numbers. */
static segment *stored_segment(run_index *index, int64_t number, int64_t base) {
    segment *found = malloc(sizeof *found);
    if (found) *found = (segment){.number = number, .base = base, .max_timestamp = CK_NONE};
    if (number >= index->next_number) index->next_number = number + 1;
    return found;
}

static int32_t load_segment(store *db, run_index *index, listed_segment listed, bool is_sealed, ck_result *result) {
    segment *loaded = stored_segment(index, listed.number, listed.base);
    if (!loaded) return report_no_memory(result);
    loaded->is_sealed = is_sealed;
    int32_t status = load_runs(db, loaded, listed.runs, result);
    if (status == CK_OK && !index_add_segment(index, loaded)) status = report_no_memory(result);
    if (status != CK_OK) segments_free(loaded);
    else result->offset = segment_last(loaded)->next; /* where damage in the next segment is reported */
    return status;
}

static int32_t load_sealed(store *db, run_index *index, ck_result *result) {
    int32_t status = verify_rows(db, ALL_SEALED, db->head[H_SEALED_CRC], "the table sealed", result);
    sqlite3_stmt *rows = db->statements[ALL_SEALED];
    while (status == CK_OK && sqlite3_step(rows) == SQLITE_ROW) {
        listed_segment listed = {.number = sqlite3_column_int64(rows, 0),
                                 .base = sqlite3_column_int64(rows, 1),
                                 .runs = sqlite3_column_int64(rows, 2)};
        status = load_segment(db, index, listed, true, result);
    }
    return status == CK_OK ? end_statement(db, rows, result) : status;
}

/* Finds the rows of dropped segments and of unfinished replacements. */
static int32_t load_garbage(store *db, run_index *index, ck_result *result) {
    int64_t numbers[] = {IDS_PER_SEGMENT, db->head[H_RUNS] > 0 ? db->head[H_NUMBER] : -1};
    sqlite3_stmt *rows = with_numbers(db, UNLISTED, numbers, COUNT(numbers));
    while (sqlite3_step(rows) == SQLITE_ROW) {
        int64_t number = sqlite3_column_int64(rows, 0);
        if (number < 0 || number >= SEGMENT_NUMBERS) return damaged(db, "the table runs", result);
        segment *unlisted = stored_segment(index, number, 0);
        if (!unlisted) return report_no_memory(result);
        store_discard(db, unlisted);
    }
    int32_t status = end_statement(db, rows, result);
    return status == CK_OK ? find_free_pages(db, result) : status;
}

static int32_t load(store *db, run_index *index, ck_result *result) {
    int32_t status = load_head(db, result);
    if (status != CK_OK) return status;
    index->start = db->head[H_START];
    index->start_epoch = (int32_t)db->head[H_START_EPOCH];
    result->offset = index->start;
    status = verify_values(db, result);
    if (status == CK_OK) status = load_sealed(db, index, result);
    listed_segment open = {db->head[H_NUMBER], db->head[H_BASE], db->head[H_RUNS]};
    if (status == CK_OK && open.runs > 0) status = load_segment(db, index, open, false, result);
    if (status == CK_OK) status = load_garbage(db, index, result);
    index_recount(index);
    return status;
}

/* ---- Creating, opening and closing ---- */

static store *store_new(const char *directory) {
    store *db = malloc(sizeof *db);
    if (!db) return NULL;
    *db = (store){.wal_fd = -1, .synced_fd = -1};
    path_join(db->directory, directory, "");
    return db;
}

void store_close(store *db) {
    for (int s = 0; s < STATEMENTS; s++) sqlite3_finalize(db->statements[s]);
    sqlite3_close(db->connection);
    if (db->wal_fd >= 0) close(db->wal_fd);
    if (db->synced_fd >= 0) close(db->synced_fd);
    segments_free(db->garbage);
    free(db);
}

static int32_t open_file(store *db, const char *name, int flags, int *fd, ck_result *result) {
    char path[PATH_BYTES];
    path_join(path, db->directory, name);
    *fd = open(path, O_RDWR | O_CLOEXEC | flags, 0640);
    if (*fd >= 0) return CK_OK;
    return errno == ENOENT ? report(result, CK_CORRUPT, "%s is missing", path) : report_errno(result, "open", path);
}

/* Creates an empty log in an empty directory, and syncs it. */
int32_t store_create(const char *directory, ck_result *result) {
    store *db = store_new(directory);
    if (!db) return report_no_memory(result);
    int32_t status = create_database(db, result);
    /* Its name is synced with the others, so that store_open needs no sync of its own. */
    if (status == CK_OK) status = open_file(db, "/log.db-wal", O_CREAT, &db->wal_fd, result);
    if (status == CK_OK) status = open_file(db, "/synced", O_CREAT, &db->synced_fd, result);
    if (status == CK_OK) status = write_note(db, store_commits(db), 0, result);
    store_close(db);
    const char *names[] = {"/log.db", "/synced", ""};
    for (int n = 0; n < COUNT(names) && status == CK_OK; n++) {
        char path[PATH_BYTES];
        path_join(path, directory, names[n]);
        status = sync_path(path, result);
    }
    return status;
}

/* Returns the size of a file of a log, or -1 with errno. */
static int64_t size_of(const char *directory, const char *name) {
    char path[PATH_BYTES];
    path_join(path, directory, name);
    struct stat file;
    return stat(path, &file) == 0 ? file.st_size : -1;
}

/* store_open does not read all pages. Without this mark the log would open again, and fail at the same write. */
void store_mark_damaged(store *db) {
    int fd;
    if (open_file(db, "/damaged", O_CREAT, &fd, &(ck_result){0}) == CK_OK) close(fd);
}

/* A killed process leaves commits that are not synced. After a failed sync the kernel may even have pages that it will
 * never write. A checkpoint writes and syncs them again. It has nothing to do if the log is new or was closed. */
static int32_t make_durable(store *db, uint64_t bytes, ck_result *result) {
    int32_t status = store_checkpoint(db, true, result);
    if (status == CK_FULL) return store_sync(db, store_commits(db), bytes, result);
    return status == CK_OK ? write_note(db, store_commits(db), bytes, result) : status;
}

/* Fills the index, and makes its content durable. A damaged log is left as it is. */
static int32_t open_and_load(store *db, run_index *index, ck_result *result) {
    if (size_of(db->directory, "/damaged") >= 0) return damaged(db, "log.db", result);
    /* SQLite would take an empty file for a new database, and delete its write-ahead log. */
    int64_t bytes = size_of(db->directory, "/log.db");
    if (bytes < 0 && errno != ENOENT) return report_errno(result, "examine log.db in", db->directory);
    if (bytes < PAGE_BYTES) return damaged(db, "log.db", result);
    /* A program such as SQLite's shell deletes the write-ahead log after copying it. SQLite then creates a new one. */
    bool has_wal = size_of(db->directory, "/log.db-wal") >= 0;
    int32_t status = open_file(db, "/synced", 0, &db->synced_fd, result);
    if (status == CK_OK) status = open_database(db, result);
    if (status == CK_OK) status = load(db, index, result);
    if (status == CK_OK) status = open_file(db, "/log.db-wal", 0, &db->wal_fd, result);
    if (status == CK_OK && !has_wal) status = sync_path(db->directory, result);
    return status == CK_OK ? make_durable(db, index->bytes, result) : status;
}

int32_t store_open(const char *directory, store **opened, run_index *index, ck_result *result) {
    store *db = store_new(directory);
    if (!db) return report_no_memory(result);
    int32_t status = open_and_load(db, index, result);
    if (status == CK_OK) *opened = db;
    else store_close(db);
    return status;
}
