/*
 * A log's runs and segments in memory, without the runs' bytes. The index answers all questions that a call must answer
 * at once: where the log ends, which epoch it has, and whether an offset is inside a run.
 *
 * This file knows nothing about SQLite, threads and files. The caller holds the log's lock.
 */
#include "engine.h"

#include <stdlib.h>
#include <string.h>

/* Limits of one read, unless its first run is larger. The log's appends wait while a writer reads. */
#define READ_BYTES_MAX (4 * MIB)
#define READ_RUNS_MAX 16384

/* ---- Segments ---- */

run run_of(const ck_append_args *args) {
    return (run){.base = args->base,
                 .next = args->next_offset,
                 .max_timestamp = args->max_timestamp,
                 .bytes = (uint32_t)args->bytes,
                 .epoch = args->epoch};
}

/* The segment gets a number, but is not part of the index yet. */
segment *segment_new(run_index *index, int64_t base) {
    if (index->next_number >= SEGMENT_NUMBERS) return NULL;
    segment *fresh = malloc(sizeof *fresh);
    if (fresh) *fresh = (segment){.number = index->next_number++, .base = base, .max_timestamp = CK_NONE};
    return fresh;
}

static void segment_count_in(segment *of, const run *counted) {
    of->bytes += RUN_OVERHEAD_BYTES + counted->bytes;
    if (counted->max_timestamp > of->max_timestamp) of->max_timestamp = counted->max_timestamp;
}

/* Also gives the run its id. */
bool segment_add(segment *to, run *added) {
    if (to->count == IDS_PER_SEGMENT) return false;
    if (to->count == to->room) {
        size_t room = to->room ? 2 * to->room : 16;
        run *runs = realloc(to->runs, room * sizeof *runs);
        if (!runs) return false;
        to->runs = runs;
        to->room = room;
    }
    added->id = to->number * IDS_PER_SEGMENT + (int64_t)to->count;
    to->runs[to->count++] = *added;
    segment_count_in(to, added);
    return true;
}

const run *segment_last(const segment *of) { return &of->runs[of->count - 1]; }

/* The position of the first run that reaches past the offset, or count if there is none. */
static size_t segment_find(const segment *in, int64_t offset) {
    size_t low = 0;
    size_t high = in->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (in->runs[middle].next > offset) high = middle;
        else low = middle + 1;
    }
    return low;
}

/* Frees a segment and those that follow it in a list of dropped ones. */
void segments_free(segment *first) {
    while (first) {
        segment *next = first->next_dropped;
        free(first->runs);
        free(first);
        first = next;
    }
}

/* ---- Questions ---- */

/* The position of the first segment that reaches past the offset, or count if there is none. */
static size_t index_find(const run_index *index, int64_t offset) {
    size_t low = 0;
    size_t high = index->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (segment_last(index->segments[middle])->next > offset) high = middle;
        else low = middle + 1;
    }
    return low;
}

static segment *open_segment(const run_index *index) {
    segment *last = index->count ? index->segments[index->count - 1] : NULL;
    return last && !last->is_sealed ? last : NULL;
}

int32_t index_last_epoch(const run_index *index) {
    return index->count ? segment_last(index->segments[index->count - 1])->epoch : index->start_epoch;
}

int64_t index_find_timestamp(const run_index *index, int64_t time) {
    for (size_t s = 0; s < index->count; s++) {
        const segment *each = index->segments[s];
        if (each->max_timestamp < time) continue;
        for (size_t r = segment_find(each, index->start); r < each->count; r++) {
            if (each->runs[r].max_timestamp >= time) return each->runs[r].base;
        }
    }
    return CK_NONE;
}

/* Counts the runs of a read, and copies them to `into` unless that is NULL. */
size_t index_select(const run_index *index, const ck_read_args *range, run *into) {
    size_t count = 0;
    uint64_t bytes = 0;
    for (size_t s = index_find(index, range->from); s < index->count; s++) {
        const segment *each = index->segments[s];
        for (size_t r = segment_find(each, range->from); r < each->count; r++) {
            const run *candidate = &each->runs[r];
            bytes += candidate->bytes;
            if (candidate->next > range->upto) return count;
            if (bytes > range->max_bytes && (count > 0 || !range->min_one)) return count;
            if (count > 0 && (bytes > READ_BYTES_MAX || count == READ_RUNS_MAX)) return count;
            if (into) into[count] = *candidate;
            count++;
        }
    }
    return count;
}

/* Finds the positions of the sealed segments that begin exactly at `from` and end exactly at `upto`. */
bool index_find_sealed(const run_index *index, int64_t from, int64_t upto, size_t *first, size_t *last) {
    if (upto <= from) return false;
    *first = index_find(index, from);
    *last = index_find(index, upto - 1);
    if (*last == index->count || index->segments[*first]->base != from) return false;
    return index->segments[*last]->is_sealed && segment_last(index->segments[*last])->next == upto;
}

/* ---- Changes ---- */

/* The segment's rows are deleted after the next snapshot is stored. */
void index_drop(run_index *index, segment *dropped) {
    free(dropped->runs);
    *dropped = (segment){.number = dropped->number, .next_dropped = index->dropped};
    index->dropped = dropped;
}

/* Drops the segments at the positions from `first` to before `end`. */
static void drop_segments(run_index *index, size_t first, size_t end) {
    if (first == end) return;
    for (size_t s = first; s < end; s++) index_drop(index, index->segments[s]);
    memmove(index->segments + first, index->segments + end, (index->count - end) * sizeof *index->segments);
    index->count -= end - first;
}

/* Computes the fields that follow from the segments. */
void index_recount(run_index *index) {
    index->end = index->count ? segment_last(index->segments[index->count - 1])->next : index->start;
    index->max_timestamp = CK_NONE;
    index->bytes = 0;
    index->runs = 0;
    for (size_t s = 0; s < index->count; s++) {
        const segment *each = index->segments[s];
        index->bytes += each->bytes;
        index->runs += each->count;
        if (s > 0 && each->max_timestamp > index->max_timestamp) index->max_timestamp = each->max_timestamp;
    }
    if (index->count == 0) return;
    /* The first segment may have runs below start, whose timestamps do not count. */
    const segment *first = index->segments[0];
    for (size_t r = segment_find(first, index->start); r < first->count; r++) {
        if (first->runs[r].max_timestamp > index->max_timestamp) index->max_timestamp = first->runs[r].max_timestamp;
    }
}

/* Ends each change that removes runs. */
static void finish_removal(run_index *index) {
    drop_segments(index, 0, index_find(index, index->start));
    index_recount(index);
    index->has_changed = true;
    index->sealed_have_changed = true;
}

/* Adds a segment with at least one run at the end. */
bool index_add_segment(run_index *index, segment *added) {
    if (index->count == index->room) {
        size_t room = index->room ? 2 * index->room : 4;
        segment **segments = realloc(index->segments, room * sizeof *segments);
        if (!segments) return false;
        index->segments = segments;
        index->room = room;
    }
    added->version = ++index->version;
    index->segments[index->count++] = added;
    return true;
}

void index_roll(run_index *index) {
    segment *open = open_segment(index);
    if (!open) return;
    open->is_sealed = true;
    index->has_changed = true;
    index->sealed_have_changed = true;
}

/* The caller has checked the run's offsets and epoch. */
bool index_append(run_index *index, run *added, uint64_t segment_bytes) {
    uint64_t bytes = RUN_OVERHEAD_BYTES + added->bytes;
    segment *open = open_segment(index);
    if (open && open->bytes + bytes <= segment_bytes) {
        if (!segment_add(open, added)) return false;
    } else {
        index_roll(index);
        segment *fresh = segment_new(index, added->base);
        if (!fresh || !segment_add(fresh, added) || !index_add_segment(index, fresh)) {
            segments_free(fresh);
            return false;
        }
    }
    index->end = added->next;
    index->bytes += bytes;
    index->runs++;
    if (added->max_timestamp > index->max_timestamp) index->max_timestamp = added->max_timestamp;
    index->has_changed = true;
    return true;
}

/* The next three functions return false, and change nothing, if the offset is not allowed. */

bool index_truncate_suffix(run_index *index, int64_t offset) {
    if (offset < index->start || offset > index->end) return false;
    size_t position = index_find(index, offset);
    if (position == index->count) return true;
    segment *cut = index->segments[position];
    size_t kept = segment_find(cut, offset);
    /* start is allowed even if truncate_prefix has moved it into a run. */
    if (cut->runs[kept].base < offset && offset != index->start) return false;
    drop_segments(index, kept > 0 ? position + 1 : position, index->count);
    if (kept > 0) {
        /* The rows of the removed runs stay until appends overwrite them, or the segment is dropped. */
        index->cuts++;
        cut->count = kept;
        cut->is_sealed = false;
        cut->version = ++index->version;
        cut->bytes = 0;
        cut->max_timestamp = CK_NONE;
        for (size_t r = 0; r < kept; r++) segment_count_in(cut, &cut->runs[r]);
    }
    finish_removal(index);
    return true;
}

bool index_truncate_prefix(run_index *index, int64_t offset) {
    if (offset > index->end) return false;
    if (offset <= index->start) return true;
    /* Remember the epoch of the last run that begins before the new start. */
    for (size_t s = 0; s < index->count && index->segments[s]->runs[0].base < offset; s++) {
        const segment *each = index->segments[s];
        size_t r = segment_find(each, offset);
        if (r == each->count || each->runs[r].base >= offset) r--;
        index->start_epoch = each->runs[r].epoch;
    }
    index->start = offset;
    finish_removal(index);
    return true;
}

bool index_reset(run_index *index, int64_t offset) {
    if (offset < 0) return false;
    drop_segments(index, 0, index->count);
    index->start = offset;
    index->start_epoch = 0;
    finish_removal(index);
    return true;
}

/* Puts a segment in the place of those at the positions from `first` to `last`. */
void index_replace(run_index *index, size_t first, size_t last, segment *fresh) {
    drop_segments(index, first + 1, last + 1);
    index_drop(index, index->segments[first]);
    fresh->is_sealed = true;
    fresh->version = ++index->version;
    index->segments[first] = fresh;
    finish_removal(index);
}

/* ---- Snapshots ---- */

static listed_segment listed(const segment *of) { return (listed_segment){of->number, of->base, (int64_t)of->count}; }

/* The caller frees `sealed`, and owns the dropped segments. */
bool index_snapshot(run_index *index, snapshot *into) {
    *into = (snapshot){.has_changed = index->has_changed, .start = index->start, .start_epoch = index->start_epoch};
    const segment *open = open_segment(index);
    if (open) into->open = listed(open);
    if (index->sealed_have_changed) {
        into->sealed = calloc(index->count + 1, sizeof *into->sealed);
        if (!into->sealed) return false;
        into->sealed_count = open ? index->count - 1 : index->count;
        for (size_t s = 0; s < into->sealed_count; s++) into->sealed[s] = listed(index->segments[s]);
    }
    into->dropped = index->dropped;
    index->dropped = NULL;
    index->has_changed = false;
    index->sealed_have_changed = false;
    return true;
}

void index_free(run_index *index) {
    drop_segments(index, 0, index->count);
    segments_free(index->dropped);
    free(index->segments);
}
