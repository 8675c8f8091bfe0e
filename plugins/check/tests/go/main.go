// An engine whose calls use what Go's runtime does with threads and signals: goroutines, the garbage collector, preemption,
// and a recovered nil pointer. The plain C example stores its data.
package main

/*
#include "chronik_plugin.h"
int32_t plain_append(void *log, ck_append_args *args, uint64_t context, ck_result *result);
int32_t plain_read(void *log, ck_read_args *args, uint64_t context, ck_result *result);
*/
import "C"

import (
	"runtime"
	"time"
	"unsafe"
)

var garbage []byte

func init() {
	go func() {
		// The collection interrupts the loop with SIGURG.
		for range time.Tick(50 * time.Millisecond) {
			go runtime.GC()
			for began := time.Now(); time.Since(began) < time.Millisecond; {
				garbage = make([]byte, 1024)
			}
		}
	}()
}

// Raises SIGSEGV, which the runtime turns into a panic.
func recoverFromNil(nothing *int) {
	defer func() { _ = recover() }()
	*nothing = 1
}

// Runs the call on a thread of the runtime, and a fault on that thread and on the caller's.
func inGoroutine(call func() C.int32_t) C.int32_t {
	recoverFromNil(nil)
	status := make(chan C.int32_t)
	go func() {
		recoverFromNil(nil)
		status <- call()
	}()
	return <-status
}

//export goAppend
func goAppend(log unsafe.Pointer, args *C.ck_append_args, context C.uint64_t, result *C.ck_result) C.int32_t {
	return inGoroutine(func() C.int32_t { return C.plain_append(log, args, context, result) })
}

//export goRead
func goRead(log unsafe.Pointer, args *C.ck_read_args, context C.uint64_t, result *C.ck_result) C.int32_t {
	return inGoroutine(func() C.int32_t { return C.plain_read(log, args, context, result) })
}

func main() {}
