//! Records the calls into a plug-in, so that a check can name those that led to a wrong result or a crash. Nothing is
//! recorded unless [`record_calls`] was called: a broker calls the plug-in directly.

mod file;
mod shown;

pub(crate) use file::is_recording;
pub use file::{interrupted_calls, keep_recent_calls, recent_calls, record_calls};

use crate::callbacks::{HOST_TABLE, result_of};
use crate::plugin::Functions;
use chronik_plugin_abi::{
    ck_append_args, ck_engine_info, ck_host, ck_log_args, ck_log_id, ck_log_info, ck_meta, ck_read_args, ck_result,
    ck_segment, ck_slice, ck_start_args, ck_state, ck_usage,
};
use file::{Call, Kind};
use std::ffi::c_void;
use std::mem::MaybeUninit;
use std::sync::OnceLock;

/// The host's table while calls are recorded.
pub(crate) static RECORDING_HOST: ck_host = ck_host { complete, ..HOST_TABLE };

unsafe extern "C" fn complete(context: u64, result: *const ck_result) {
    let mut known = MaybeUninit::uninit();
    // SAFETY: the contract requires a result that is valid until this function returns.
    if let Some(result) = unsafe { result_of(result, &mut known) } {
        file::completed(context, |function| shown::outcome(function, result.status, result));
    }
    // SAFETY: the arguments are the plug-in's.
    unsafe { (HOST_TABLE.complete)(context, result) }
}

/// Declares a function for each one of the plug-in, which records the call and passes it on.
///
/// A row has the signature, the kind of the call, its context, its arguments as text, and its outcome as text. The
/// outcome is `status(result)` for a function that returns a status.
macro_rules! recorded {
    ($($name:ident $row:tt)*; $($optional:ident $optional_row:tt)*) => {
        $(recorded!(@ $name $row);)*
        $(recorded!(@ $optional $optional_row);)*

        /// The same functions, recorded if [`record_calls`] was called.
        pub(crate) fn recorded(functions: Functions) -> Functions {
            if !is_recording() {
                return functions;
            }
            Functions {
                $($name: {
                    $name::PLUGIN.get_or_init(|| functions.$name);
                    $name::call
                },)*
                $($optional: functions.$optional.map(|function| {
                    $optional::PLUGIN.get_or_init(|| function);
                    $optional::call as _
                }),)*
            }
        }
    };
    (@ $name:ident { $parameters:tt -> i32; $kind:ident, $context:expr, $arguments:expr, status($result:ident) }) => {
        recorded!(@ $name {
            $parameters -> i32;
            $kind, $context, $arguments, |status| shown::outcome(stringify!($name), status, &*$result)
        });
    };
    (@ $name:ident {
        ($($arg:ident: $type:ty),*) $(-> $returns:ty)?;
        $kind:ident, $context:expr, $arguments:expr, |$returned:pat_param| $outcome:expr
    }) => {
        mod $name {
            use super::*;

            pub static PLUGIN: OnceLock<unsafe extern "C" fn($($type),*) $(-> $returns)?> = OnceLock::new();

            pub unsafe extern "C" fn call($($arg: $type),*) $(-> $returns)? {
                let function = PLUGIN.get().expect("it is set before the first call");
                // SAFETY: the arguments are the caller's, who follows the contract. Structs are valid until this function
                // returns. The memory that they point to is read before the plug-in can complete the call.
                unsafe {
                    let call = Call::begin(Kind::$kind, stringify!($name), $context, &$arguments);
                    let returned = (function($($arg),*),);
                    let $returned = returned.0;
                    call.returned(&$outcome);
                    returned.0
                }
            }
        }
    };
}

type Engine = *mut c_void;
type Log = *mut c_void;
type Replacement = *mut c_void;

recorded! {
    engine_start {
        (args: *const ck_start_args, info: *mut ck_engine_info, result: *mut ck_result) -> i32;
        Change, None, "", status(result)
    }
    engine_close { (engine: Engine, result: *mut ck_result) -> i32; Change, None, "", status(result) }
    engine_list { (engine: Engine, result: *mut ck_result) -> i32; Read, None, "", status(result) }
    engine_usage {
        (engine: Engine, usage: *mut ck_usage);
        Read, None, "", |()| format!("{{logs={}, bytes={}}}", (*usage).logs, (*usage).bytes)
    }
    log_open {
        (engine: Engine, args: *const ck_log_args, info: *mut ck_log_info, result: *mut ck_result) -> i32;
        Change, None, shown::open_args(&*args), |status| shown::opened(&*args, (*info).log, status, &*result)
    }
    log_delete {
        (engine: Engine, id: *const ck_log_id, result: *mut ck_result) -> i32;
        Change, None, shown::id(&*id), status(result)
    }
    log_state { (log: Log, state: *mut ck_state); Read, None, shown::log(log), |()| shown::state(&*state) }
    sync {
        (log: Log, upto: i64, context: u64, result: *mut ck_result) -> i32;
        Change, Some(context), format!("{}, upto={upto}", shown::log(log)), status(result)
    }
    read {
        (log: Log, args: *const ck_read_args, context: u64, result: *mut ck_result) -> i32;
        Read, Some(context), format!("{}, {}", shown::log(log), shown::read_args(&*args)), status(result)
    }
    truncate_suffix {
        (log: Log, offset: i64, context: u64, result: *mut ck_result) -> i32;
        Change, Some(context), format!("{}, offset={offset}", shown::log(log)), status(result)
    }
    truncate_prefix {
        (log: Log, offset: i64, context: u64, result: *mut ck_result) -> i32;
        Change, Some(context), format!("{}, offset={offset}", shown::log(log)), status(result)
    }
    reset {
        (log: Log, offset: i64, context: u64, result: *mut ck_result) -> i32;
        Change, Some(context), format!("{}, offset={offset}", shown::log(log)), status(result)
    }
    offset_for_timestamp {
        (log: Log, time: i64, context: u64, result: *mut ck_result) -> i32;
        Read, Some(context), format!("{}, time={time}", shown::log(log)), status(result)
    }
    meta_put {
        (log: Log, entries: *const ck_meta, len: u64, context: u64, result: *mut ck_result) -> i32;
        Change, Some(context), format!("{}, {}", shown::log(log), shown::entries(entries, len)), status(result)
    }
    meta_get {
        (log: Log, key: *const ck_slice, context: u64, result: *mut ck_result) -> i32;
        Read, Some(context), format!("{}, {}", shown::log(log), shown::text(&*key)), status(result)
    }
    log_close {
        (log: Log, context: u64, result: *mut ck_result) -> i32;
        Change, Some(context), shown::log(log), status(result)
    }
    log_release { (log: Log); Change, None, shown::released_log(log), |()| "" }
    append {
        (log: Log, args: *const ck_append_args, context: u64, result: *mut ck_result) -> i32;
        Change, Some(context), format!("{}, {}", shown::log(log), shown::append_args(&*args)), status(result)
    }
    ;
    write_queued { (log: Log); Read, None, shown::log(log), |()| "" }
    segments {
        (log: Log, into: *mut ck_segment, room: u64) -> u64;
        Read, None, format!("{}, room={room}", shown::log(log)), |count| count.to_string()
    }
    roll { (log: Log); Change, None, shown::log(log), |()| "" }
    set_segment_bytes { (log: Log, bytes: u64); Change, None, format!("{}, {bytes}", shown::log(log)), |()| "" }
    log_set_aside {
        (engine: Engine, id: *const ck_log_id, result: *mut ck_result) -> i32;
        Change, None, shown::id(&*id), status(result)
    }
    replace_begin {
        (log: Log, from: i64, upto: i64, replacement: *mut Replacement, result: *mut ck_result) -> i32;
        Change, None, format!("{}, from={from}, upto={upto}", shown::log(log)), status(result)
    }
    replace_append {
        (replacement: Replacement, args: *const ck_append_args, result: *mut ck_result) -> i32;
        Change, None, shown::append_args(&*args), status(result)
    }
    replace_commit { (replacement: Replacement, result: *mut ck_result) -> i32; Change, None, "", status(result) }
    replace_release { (replacement: Replacement); Change, None, "", |()| "" }
}
