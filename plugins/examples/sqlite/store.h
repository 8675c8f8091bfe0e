/*
 * What store.c and open.c share: a log's database. The log's directory has these files:
 *
 *   log.db      the tables of SCHEMA
 *   log.db-wal  SQLite's write-ahead log. A commit only writes to it, and store_sync syncs it.
 *   synced      the number of commits that were synced, with a checksum
 *   damaged     exists if a write has found the database damaged
 *
 * SQLite makes transactions atomic, but does not detect all damage. The engine adds two things:
 *   - SQLite has no checksums in its database. So everything that is read is compared with a checksum.
 *   - SQLite takes damage in its write-ahead log for a torn write, and drops all commits behind it. So store_open
 *     refuses a database with fewer commits than `synced` names. That file is written after each sync, and not synced
 *     itself: after a power failure it may name too few commits, but never too many.
 */
#ifndef STORE_H
#define STORE_H

#include "engine.h"

#include <sqlite3.h>

#define FORMAT 1
#define PAGE_BYTES 4096 /* as in SCHEMA */
#define COUNT(array) ((int)(sizeof(array) / sizeof *(array)))

/* The columns of the table head. */
enum { H_FORMAT, H_COMMITS, H_START, H_START_EPOCH, H_NUMBER, H_BASE, H_RUNS, H_SEALED_CRC, H_META_CRC, H_CRC, H_COLUMNS };

typedef enum statement {
    BEGIN, COMMIT, GET_HEAD, PUT_HEAD, ALL_SEALED, CLEAR_SEALED, ADD_SEALED, ALL_META, GET_META, DELETE_META, ADD_META,
    ADD_RUN, GET_RUN, LIST_RUNS, UNLISTED, SWEEP_RUNS, SWEEP_PAGES, FREE_PAGES, STATEMENTS
} statement;

struct store {
    char directory[PATH_BYTES];
    sqlite3 *connection;
    sqlite3_stmt *statements[STATEMENTS];
    int wal_fd;
    int synced_fd;
    int64_t head[H_COLUMNS];
    uint64_t wal_bytes; /* since the last checkpoint */
    segment *garbage;   /* no stored snapshot lists these segments, but they may have rows */
    bool has_free_pages;
};

/* ---- store.c ---- */

int32_t create_database(store *db, ck_result *result);
int32_t open_database(store *db, ck_result *result);
int32_t damaged(store *db, const char *what, ck_result *result);
sqlite3_stmt *with_numbers(store *db, statement which, const int64_t *numbers, int count);
int32_t end_statement(store *db, sqlite3_stmt *used, ck_result *result);
int32_t verify_rows(store *db, statement query, int64_t expected, const char *what, ck_result *result);
uint32_t head_crc(const run *of);
int32_t verify_values(store *db, ck_result *result);
int32_t verify_commits(store *db, ck_result *result);
uint32_t crc_of_head(const store *db);
int32_t write_note(store *db, int64_t commits, uint64_t bytes, ck_result *result);
int32_t find_free_pages(store *db, ck_result *result);

#endif
