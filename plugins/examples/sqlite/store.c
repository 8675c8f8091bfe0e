/* Reads and changes a log's database. All SQL is here. */
#include "store.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* The database is built in a directory that is no log yet, so it needs no journal and no syncs. These settings come
 * first, because auto_vacuum already writes. */
static const char SCHEMA[] =
    "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA page_size = 4096; PRAGMA auto_vacuum = INCREMENTAL;"
    /* One row: the snapshot without its sealed segments, and the checksums of the next two tables. */
    "CREATE TABLE head(format, commits, start, start_epoch, open_number, open_base, open_runs, sealed_crc, meta_crc, crc);"
    "CREATE TABLE sealed(number, base, runs);"
    "CREATE TABLE meta(key, value);"
    /* The bytes come last, so that SQLite can read the other columns without them. */
    "CREATE TABLE runs(id INTEGER PRIMARY KEY, base, next, epoch, max_timestamp, head_crc, bytes_crc, bytes);";

static const char SETTINGS[] =
    "PRAGMA locking_mode = EXCLUSIVE;" /* one connection needs no shared memory */
    "PRAGMA journal_mode = WAL;"
    "PRAGMA synchronous = NORMAL;" /* checkpoints sync, and commits do not */
    "PRAGMA checkpoint_fullfsync = ON;"
    "PRAGMA journal_size_limit = 8388608;"
    "PRAGMA cache_size = -256;" /* CACHE_BYTES */
    "PRAGMA temp_store = MEMORY;"
    "PRAGMA secure_delete = OFF;" /* some systems overwrite deleted rows by default */
    "PRAGMA cell_size_check = ON;";

static const char *const SQL[STATEMENTS] = {
    [BEGIN] = "BEGIN",
    [COMMIT] = "COMMIT",
    [GET_HEAD] = "SELECT * FROM head WHERE rowid = 1",
    [PUT_HEAD] = "REPLACE INTO head(rowid, format, commits, start, start_epoch, open_number, open_base, open_runs,"
                 " sealed_crc, meta_crc, crc) VALUES (1, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
    [ALL_SEALED] = "SELECT number, base, runs FROM sealed ORDER BY rowid",
    [CLEAR_SEALED] = "DELETE FROM sealed",
    [ADD_SEALED] = "INSERT INTO sealed VALUES (?, ?, ?)",
    [ALL_META] = "SELECT key, value FROM meta ORDER BY rowid",
    [GET_META] = "SELECT value FROM meta WHERE key = ?",
    [DELETE_META] = "DELETE FROM meta WHERE key = ?",
    [ADD_META] = "INSERT INTO meta VALUES (?, ?)",
    /* A truncated run may still have a row with this id. */
    [ADD_RUN] = "REPLACE INTO runs VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
    [GET_RUN] = "SELECT bytes_crc, bytes FROM runs WHERE id = ?",
    [LIST_RUNS] = "SELECT base, next, epoch, max_timestamp, length(bytes), head_crc FROM runs"
                  " WHERE id >= ? AND id < ? ORDER BY id",
    [UNLISTED] = "SELECT DISTINCT id / ?1 FROM runs WHERE id / ?1 != ?2 AND id / ?1 NOT IN (SELECT number FROM sealed)",
    /* The steps of a sweep are small, because appends wait for them, and the device may be nearly full. */
    [SWEEP_RUNS] = "DELETE FROM runs WHERE id IN (SELECT id FROM runs WHERE id >= ? AND id < ? LIMIT 64)",
    [SWEEP_PAGES] = "PRAGMA incremental_vacuum(64)",
    [FREE_PAGES] = "PRAGMA freelist_count",
};

/* ---- Statements ---- */

/* The error of a failed read of this file, if SQLite reports it as damage; otherwise 0. Forgets the error, so that it
 * does not hide later damage. */
static int take_read_error_of(store *db, int file_pointer) {
    sqlite3_file *file = NULL;
    sqlite3_file_control(db->connection, "main", file_pointer, &file);
    if (!file || !file->pMethods || !file->pMethods->xFileControl) return 0;
    int error = 0;
    file->pMethods->xFileControl(file, SQLITE_FCNTL_LAST_ERRNO, &error);
    bool is_of_device = error == EIO || error == ENXIO || error == ERANGE;
#ifdef EDEVERR
    is_of_device = is_of_device || error == EDEVERR;
#endif
    if (!is_of_device) return 0;
    /* SQLite keeps the last error until a read ends early, as one behind the file's end does. */
    sqlite3_int64 end;
    uint8_t unused;
    if (file->pMethods->xFileSize(file, &end) == SQLITE_OK) file->pMethods->xRead(file, &unused, 1, end);
    return error;
}

/* Returns CK_IO if a read of the database or its write-ahead log has failed since the last call. */
static int32_t verify_reads(store *db, ck_result *result) {
    int of_database = take_read_error_of(db, SQLITE_FCNTL_FILE_POINTER);
    int of_wal = take_read_error_of(db, SQLITE_FCNTL_JOURNAL_POINTER);
    if (!of_database && !of_wal) return CK_OK;
    errno = of_database ? of_database : of_wal;
    return report_errno(result, of_database ? "read log.db in" : "read log.db-wal in", db->directory);
}

/* Converts a result code of SQLite. A failed read may pass, and is no damage. The same holds for a lack of memory,
 * descriptors or permissions. */
static int32_t status_of(store *db, int code, ck_result *result) {
    if (code == SQLITE_OK || code == SQLITE_ROW || code == SQLITE_DONE) return CK_OK;
    int error = code == SQLITE_CANTOPEN || code == SQLITE_IOERR ? sqlite3_system_errno(db->connection) : 0;
    int32_t status = CK_IO;
    if (code == SQLITE_FULL || (code == SQLITE_CANTOPEN && error == ENOSPC)) status = CK_FULL;
    /* The statements are right, so SQLITE_ERROR means that the schema is not. */
    if (code == SQLITE_CORRUPT || code == SQLITE_NOTADB || code == SQLITE_ERROR) status = CK_CORRUPT;
    if (status == CK_CORRUPT && verify_reads(db, result) != CK_OK) return CK_IO;
    const char *cause = error ? strerror(error) : sqlite3_errstr(code);
    return report(result, status, "SQLite: %s, in %s", cause, db->directory);
}

int32_t damaged(store *db, const char *what, ck_result *result) {
    return report(result, CK_CORRUPT, "%s is damaged, in %s", what, db->directory);
}

/* Returns a statement whose first parameters are these numbers. */
sqlite3_stmt *with_numbers(store *db, statement which, const int64_t *numbers, int count) {
    for (int n = 0; n < count; n++) sqlite3_bind_int64(db->statements[which], n + 1, numbers[n]);
    return db->statements[which];
}

/* The bytes are not copied. An empty slice may have the address NULL, which SQLite would store as NULL. */
static int bind_slice(sqlite3_stmt *to, int parameter, ck_slice bytes) {
    return sqlite3_bind_blob64(to, parameter, bytes.len ? bytes.at : (const uint8_t *)"", bytes.len, SQLITE_STATIC);
}

/* Ends the use of a statement. Returns the status of its last step. */
int32_t end_statement(store *db, sqlite3_stmt *used, ck_result *result) {
    int32_t status = status_of(db, sqlite3_reset(used), result);
    sqlite3_clear_bindings(used);
    return status;
}

static int32_t execute(store *db, sqlite3_stmt *change, ck_result *result) {
    while (sqlite3_step(change) == SQLITE_ROW) {}
    return end_statement(db, change, result);
}

/* The checksum of all rows of a query. */
static int32_t rows_crc(store *db, statement query, int64_t *into, ck_result *result) {
    sqlite3_stmt *rows = db->statements[query];
    uint32_t crc = 0;
    while (sqlite3_step(rows) == SQLITE_ROW) {
        for (int column = 0; column < sqlite3_column_count(rows); column++) {
            int type = sqlite3_column_type(rows, column);
            const void *bytes = sqlite3_column_blob(rows, column);
            int len = bytes ? sqlite3_column_bytes(rows, column) : 0;
            crc = crc_add(crc, &type, sizeof type);
            crc = crc_add(crc, &len, sizeof len);
            crc = crc_add(crc, bytes, (size_t)len);
        }
    }
    *into = crc;
    return end_statement(db, rows, result);
}

int32_t verify_rows(store *db, statement query, int64_t expected, const char *what, ck_result *result) {
    int64_t crc;
    int32_t status = rows_crc(db, query, &crc, result);
    return status == CK_OK && crc != expected ? damaged(db, what, result) : status;
}

/* ---- Runs ---- */

/* Covers the id too, so a row in the wrong position is damaged. The checksum of the run's bytes continues this one. */
uint32_t head_crc(const run *of) {
    int64_t numbers[] = {of->id, of->base, of->next, of->epoch, of->max_timestamp, of->bytes};
    return crc_add(0, numbers, sizeof numbers);
}

int32_t store_add_run(store *db, const run *added, const ck_slice *slices, uint64_t slices_len, ck_result *result) {
    /* SQLite takes a value in one piece. */
    uint8_t *joined = malloc((size_t)added->bytes + 1);
    if (!joined) return report_no_memory(result);
    uint64_t len = 0;
    for (uint64_t s = 0; s < slices_len; s++) {
        if (slices[s].len > 0) memcpy(joined + len, slices[s].at, slices[s].len);
        len += slices[s].len;
    }
    uint32_t crc = head_crc(added);
    uint32_t bytes_crc = crc_add(crc, joined, len);
    int64_t numbers[] = {added->id, added->base, added->next, added->epoch, added->max_timestamp, crc, bytes_crc};
    sqlite3_stmt *insert = with_numbers(db, ADD_RUN, numbers, COUNT(numbers));
    int32_t status = status_of(db, bind_slice(insert, COUNT(numbers) + 1, (ck_slice){joined, len}), result);
    if (status == CK_OK) status = execute(db, insert, result);
    free(joined);
    return status;
}

int32_t store_read_run(store *db, const run *wanted, uint8_t *into, ck_result *result) {
    sqlite3_stmt *row = with_numbers(db, GET_RUN, &wanted->id, 1);
    bool is_intact = false;
    if (sqlite3_step(row) == SQLITE_ROW) {
        const void *bytes = sqlite3_column_blob(row, 1);
        size_t len = bytes ? (size_t)sqlite3_column_bytes(row, 1) : 0;
        is_intact = len == wanted->bytes && crc_add(head_crc(wanted), bytes, len) == sqlite3_column_int64(row, 0);
        if (is_intact && len > 0) memcpy(into, bytes, len);
    }
    int32_t status = end_statement(db, row, result);
    return status == CK_OK && !is_intact ? damaged(db, "a run", result) : status;
}

/* ---- Values. They are few and small, so each use verifies all of them. ---- */

int32_t verify_values(store *db, ck_result *result) {
    return verify_rows(db, ALL_META, db->head[H_META_CRC], "the table meta", result);
}

static int32_t put_value(store *db, const ck_meta *entry, ck_result *result) {
    sqlite3_stmt *removal = db->statements[DELETE_META];
    int32_t status = status_of(db, bind_slice(removal, 1, entry->key), result);
    if (status == CK_OK) status = execute(db, removal, result);
    if (status != CK_OK || entry->value.len == CK_NO_VALUE) return status;
    sqlite3_stmt *insert = db->statements[ADD_META];
    status = status_of(db, bind_slice(insert, 1, entry->key), result);
    if (status == CK_OK) status = status_of(db, bind_slice(insert, 2, entry->value), result);
    return status == CK_OK ? execute(db, insert, result) : status;
}

int32_t store_put_values(store *db, const ck_meta *entries, uint64_t entries_len, ck_result *result) {
    /* Otherwise the new checksum would hide damage. */
    int32_t status = verify_values(db, result);
    for (uint64_t e = 0; e < entries_len && status == CK_OK; e++) status = put_value(db, &entries[e], result);
    return status == CK_OK ? rows_crc(db, ALL_META, &db->head[H_META_CRC], result) : status;
}

int32_t store_get_value(store *db, ck_slice key, ck_result *result) {
    sqlite3_stmt *row = db->statements[GET_META];
    int32_t status = verify_values(db, result);
    if (status == CK_OK) status = status_of(db, bind_slice(row, 1, key), result);
    if (status != CK_OK) return status;
    if (sqlite3_step(row) == SQLITE_ROW) {
        /* SQLite's pointer is valid only until the statement ends, so the host gets a copy. */
        const void *value = sqlite3_column_blob(row, 0);
        size_t len = value ? (size_t)sqlite3_column_bytes(row, 0) : 0;
        uint8_t *copy = buffer_new(&result->buf, len);
        if (copy && len > 0) memcpy(copy, value, len);
        result->value = 1;
    }
    status = end_statement(db, row, result);
    if (status == CK_OK && result->value == 1 && !result->buf.owner) status = report_no_memory(result);
    if (status != CK_OK) buffer_free(&result->buf);
    return status;
}

/* ---- Transactions. One that has failed stays open, and store_close rolls it back. ---- */

int32_t store_begin(store *db, ck_result *result) { return execute(db, db->statements[BEGIN], result); }

static int32_t write_sealed(store *db, const snapshot *of, ck_result *result) {
    int32_t status = execute(db, db->statements[CLEAR_SEALED], result);
    for (size_t s = 0; s < of->sealed_count && status == CK_OK; s++) {
        int64_t numbers[] = {of->sealed[s].number, of->sealed[s].base, of->sealed[s].runs};
        status = execute(db, with_numbers(db, ADD_SEALED, numbers, COUNT(numbers)), result);
    }
    return status == CK_OK ? rows_crc(db, ALL_SEALED, &db->head[H_SEALED_CRC], result) : status;
}

uint32_t crc_of_head(const store *db) { return crc_add(0, db->head, H_CRC * sizeof *db->head); }

int32_t store_commit(store *db, const snapshot *of, ck_result *result) {
    int32_t status = of->sealed ? write_sealed(db, of, result) : CK_OK;
    if (status != CK_OK) return status;
    db->head[H_FORMAT] = FORMAT;
    db->head[H_COMMITS]++;
    db->head[H_START] = of->start;
    db->head[H_START_EPOCH] = of->start_epoch;
    db->head[H_NUMBER] = of->open.number;
    db->head[H_BASE] = of->open.base;
    db->head[H_RUNS] = of->open.runs;
    db->head[H_CRC] = crc_of_head(db);
    status = execute(db, with_numbers(db, PUT_HEAD, db->head, H_COLUMNS), result);
    return status == CK_OK ? execute(db, db->statements[COMMIT], result) : status;
}

int64_t store_commits(const store *db) { return db->head[H_COMMITS]; }

/* ---- Syncs ---- */

/* The content of the file synced. */
typedef struct note {
    int64_t commits;
    int64_t bytes; /* of the log, so that engine_usage can count a log that is not open */
    int64_t crc;
} note;

int32_t write_note(store *db, int64_t commits, uint64_t bytes, ck_result *result) {
    note synced = {.commits = commits, .bytes = (int64_t)bytes};
    synced.crc = crc_add(0, &synced, offsetof(note, crc));
    if (pwrite(db->synced_fd, &synced, sizeof synced, 0) == sizeof synced) return CK_OK;
    return report_errno(result, "write the file synced in", db->directory);
}

static int32_t read_note(int fd, note *into) {
    ssize_t len = pread(fd, into, sizeof *into, 0);
    if (len < 0) return CK_IO;
    return len == sizeof *into && into->crc == crc_add(0, into, offsetof(note, crc)) ? CK_OK : CK_CORRUPT;
}

int32_t verify_commits(store *db, ck_result *result) {
    note synced;
    int32_t status = read_note(db->synced_fd, &synced);
    if (status == CK_IO) return report_errno(result, "read the file synced in", db->directory);
    if (status == CK_CORRUPT) return damaged(db, "the file synced", result);
    return db->head[H_COMMITS] < synced.commits ? damaged(db, "the synced part of log.db-wal", result) : CK_OK;
}

/* The size of a log at its last sync, or 0 if that cannot be read. */
int64_t store_noted_bytes(const char *directory) {
    char path[PATH_BYTES];
    path_join(path, directory, "/synced");
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return 0;
    note synced;
    int32_t status = read_note(fd, &synced);
    close(fd);
    return status == CK_OK ? synced.bytes : 0;
}

/* Makes this many commits durable. It does not use the connection, so the writer can continue meanwhile. A commit that
 * has left the write-ahead log was synced by its checkpoint. */
int32_t store_sync(store *db, int64_t commits, uint64_t bytes, ck_result *result) {
    if (sync_file(db->wal_fd) != 0) return report_errno(result, "sync log.db-wal in", db->directory);
    return write_note(db, commits, bytes, result);
}

/* ---- Returning space ---- */

/* Takes segments that the stored snapshot no longer lists. */
void store_discard(store *db, segment *dropped) {
    while (dropped) {
        segment *each = dropped;
        dropped = each->next_dropped;
        each->next_dropped = db->garbage;
        db->garbage = each;
    }
}

bool store_needs_sweep(const store *db) { return db->garbage || db->has_free_pages; }

int32_t find_free_pages(store *db, ck_result *result) {
    sqlite3_stmt *row = db->statements[FREE_PAGES];
    db->has_free_pages = sqlite3_step(row) == SQLITE_ROW && sqlite3_column_int64(row, 0) > 0;
    return end_statement(db, row, result);
}

/* Deletes some rows of a discarded segment. If there are none, gives some free pages back to the device. */
int32_t store_sweep(store *db, ck_result *result) {
    segment *swept = db->garbage;
    int32_t status;
    if (swept) {
        int64_t ids[] = {swept->number * IDS_PER_SEGMENT, (swept->number + 1) * IDS_PER_SEGMENT};
        status = execute(db, with_numbers(db, SWEEP_RUNS, ids, COUNT(ids)), result);
        if (status == CK_OK && sqlite3_changes(db->connection) == 0) {
            db->garbage = swept->next_dropped;
            free(swept);
        }
    } else {
        status = execute(db, db->statements[SWEEP_PAGES], result);
    }
    return status == CK_OK ? find_free_pages(db, result) : status;
}

/* Called by SQLite after each commit. It replaces SQLite's own checkpoints, whose errors are not reported. */
static int count_wal_pages(void *argument, sqlite3 *connection, const char *name, int pages) {
    (void)connection;
    (void)name;
    store *db = argument;
    db->wal_bytes = (uint64_t)pages * PAGE_BYTES;
    return SQLITE_OK;
}

uint64_t store_wal_bytes(const store *db) { return db->wal_bytes; }

/* Copies the write-ahead log into the database, and syncs both. */
int32_t store_checkpoint(store *db, bool shrinks_wal, ck_result *result) {
    int mode = shrinks_wal ? SQLITE_CHECKPOINT_TRUNCATE : SQLITE_CHECKPOINT_RESTART;
    int32_t status = status_of(db, sqlite3_wal_checkpoint_v2(db->connection, "main", mode, NULL, NULL), result);
    if (status == CK_OK) db->wal_bytes = 0;
    return status;
}

/* ---- Connecting ---- */

static int32_t connect_to(store *db, int flags, const char *first_statements, ck_result *result) {
    char path[PATH_BYTES];
    path_join(path, db->directory, "/log.db");
    int code = sqlite3_open_v2(path, &db->connection, SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX | flags, NULL);
    /* By default a close ends with a checkpoint, which would delete the write-ahead log of a damaged log. */
    if (code == SQLITE_OK) code = sqlite3_db_config(db->connection, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL);
    if (code == SQLITE_OK) code = sqlite3_exec(db->connection, first_statements, NULL, NULL, NULL);
    for (int s = 0; s < STATEMENTS && code == SQLITE_OK; s++) {
        code = sqlite3_prepare_v2(db->connection, SQL[s], -1, &db->statements[s], NULL);
    }
    return status_of(db, code, result);
}

/* Creates log.db with an empty log. Nothing is synced. */
int32_t create_database(store *db, ck_result *result) {
    int32_t status = connect_to(db, SQLITE_OPEN_CREATE, SCHEMA, result);
    if (status == CK_OK) status = store_begin(db, result);
    if (status == CK_OK) status = store_commit(db, &(snapshot){0}, result);
    if (status != CK_OK) return status;
    return status_of(db, sqlite3_exec(db->connection, "PRAGMA journal_mode = WAL", NULL, NULL, NULL), result);
}

int32_t open_database(store *db, ck_result *result) {
    int32_t status = connect_to(db, 0, SETTINGS, result);
    /* SQLite may take a failed read in a long write-ahead log for its end. */
    if (status == CK_OK) status = verify_reads(db, result);
    if (status == CK_OK) sqlite3_wal_hook(db->connection, count_wal_pages, db);
    return status;
}
