/* The plain C example. Files in the working directory make its calls fail. With VOLATILE, it forgets its logs at each start. */
#define chronik_plugin_v1 plain_entry
#include "plain.c"
#undef chronik_plugin_v1

static int32_t faulty_start(const ck_start_args *args, ck_engine_info *info, ck_result *result) {
    /* This must not disturb the messages to the broker. */
    if (!getenv("QUIET")) puts("the engine starts");
    fflush(stdout);
    if (!access("decline", F_OK) && VERSION > 1) return say_why(result, "this version declines", 0), CK_INVALID;
#ifdef QUOTES_OPTIONS
    char why[200];
    snprintf(why, sizeof why, "invalid options: %.*s", (int)args->options.len, (const char *)args->options.at);
    return say_why(result, why, 0), CK_INVALID;
#endif
#ifdef VOLATILE
    char path[4096];
    snprintf(path, sizeof path, "%.*s", (int)args->directory.len, (const char *)args->directory.at);
    DIR *directory = opendir(path);
    for (struct dirent *entry; (entry = readdir(directory));) unlinkat(dirfd(directory), entry->d_name, 0);
    closedir(directory);
#endif
    int status = engine_start(args, info, result);
#ifdef VOLATILE
    info->survives = CK_SURVIVES_NOTHING;
#endif
    return status;
}

/* Of the log that was opened last. */
static uint64_t last_log_context;

static int32_t faulty_append(void *log, const ck_append_args *args, uint64_t context, ck_result *result) {
    if (!unlink("block")) for (;;) pause();
    if (!unlink("full-once")) return CK_FULL;
    /* The file "busy" refuses the next ten runs that have several records. */
    static int refusals_left;
    if (!unlink("busy")) refusals_left = 10;
    if (refusals_left > 0 && args->next_offset > args->base + 1) {
        refusals_left--;
        host->ready(last_log_context);
        return CK_BUSY;
    }
    return append(log, args, context, result);
}

static int32_t faulty_read(void *log, const ck_read_args *args, uint64_t context, ck_result *result) {
    if (!access("unreadable", F_OK)) return say_why(result, "reading", EIO), CK_IO;
    return read_log(log, args, context, result);
}

static int32_t faulty_open(void *of, const ck_log_args *args, ck_log_info *info, ck_result *result) {
    if (!unlink("opens-slowly")) sleep(2);
    if (!access("opens-nothing", F_OK)) return say_why(result, "opening", EIO), CK_IO;
#ifdef OPENS_ONLY_NEW
    if (is_entry(*entry_at(of, &args->id), &args->id)) _exit(1);
#endif
    last_log_context = args->log_context;
    return log_open(of, args, info, result);
}

/* The file "device" has the total and the free bytes that are reported. */
static void faulty_usage(void *of, ck_usage *usage) {
    engine_usage(of, usage);
    FILE *device = fopen("device", "r");
    unsigned long long total, available;
    if (!device) return;
    if (fscanf(device, "%llu %llu", &total, &available) == 2) {
        usage->device_total_bytes = total;
        usage->device_free_bytes = available;
    }
    fclose(device);
}

CK_EXPORT const ck_plugin *chronik_plugin_v1(const ck_host *of) {
    static const uint8_t version = '0' + VERSION;
    static ck_plugin faulty;
    faulty = *plain_entry(of);
    faulty.version = (ck_slice){&version, 1};
    faulty.engine_start = faulty_start;
    faulty.engine_usage = faulty_usage;
    faulty.log_open = faulty_open;
    faulty.append = faulty_append;
    faulty.read = faulty_read;
    return &faulty;
}
