/* The plain C example, whose appends and reads are made by the Go code in main.go. */
#define chronik_plugin_v1 plain_entry
#include "plain.c"
#undef chronik_plugin_v1

#include "_cgo_export.h"

int32_t plain_append(void *log, ck_append_args *args, uint64_t context, ck_result *result) {
    return append(log, args, context, result);
}

int32_t plain_read(void *log, ck_read_args *args, uint64_t context, ck_result *result) {
    return read_log(log, args, context, result);
}

static int32_t append_in_go(void *log, const ck_append_args *args, uint64_t context, ck_result *result) {
    return goAppend(log, (ck_append_args *)args, context, result);
}

static int32_t read_in_go(void *log, const ck_read_args *args, uint64_t context, ck_result *result) {
    return goRead(log, (ck_read_args *)args, context, result);
}

CK_EXPORT const ck_plugin *chronik_plugin_v1(const ck_host *of) {
    static ck_plugin in_go;
    const ck_plugin *plain = plain_entry(of);
    if (!plain) return NULL;
    in_go = *plain;
    in_go.append = append_in_go;
    in_go.read = read_in_go;
    return &in_go;
}
