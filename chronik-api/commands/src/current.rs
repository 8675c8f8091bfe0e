//! Keeps commands from taking the metadata of a node that is cut off for the state of the cluster.
//!
//! All three ways to connect leave such a node for the controller. They differ if there is none.

use crate::ClientArgs;
use chronik_admin::failure::{self, Failure};
use chronik_client::{Client, ClientError};
use chronik_proto_kafka::ErrorCode;
use std::sync::Once;

const NO_CONTROLLER: &str = "the node has no controller, and no other node that this command reaches is the controller";
const REMEDY: &str = "`chronik cluster status` shows why.";

fn lacks_controller(why: &ClientError) -> bool {
    why.code() == Some(ErrorCode::NOT_CONTROLLER)
}

impl ClientArgs {
    /// For a command that prints the state of the cluster. Without a controller, operators still need what the node knows. So it
    /// runs, and then fails.
    pub fn read(&self, print: impl FnOnce(Client) -> Result<(), Failure>) -> Result<(), Failure> {
        let mut client = self.connect()?;
        match client.move_to_controller() {
            Ok(()) => print(client),
            Err(why) if lacks_controller(&why) => {
                let doubt = format!("may be outdated: {NO_CONTROLLER}. {REMEDY}");
                print(client).map_err(|why| why.with_hint(&format!("This {doubt}")))?;
                Err(Failure::Unavailable(format!("the output {doubt}")))
            }
            Err(why) => Err(why.into()),
        }
    }

    /// For a command that announces a change of the metadata. It fails without a controller.
    pub fn connect_current(&self) -> Result<Client, Failure> {
        let mut client = self.connect()?;
        client.move_to_controller()?;
        Ok(client)
    }

    /// For a command whose work is done by leaders, coordinators or each node. Without a controller, it warns and continues.
    pub fn connect_current_or_any(&self) -> Result<Client, Failure> {
        /// A command may connect several times.
        static WARNING: Once = Once::new();
        let mut client = self.connect()?;
        // The command's own requests report other errors.
        if client.leave_cut_off_node().is_err_and(|why| lacks_controller(&why)) {
            WARNING.call_once(|| {
                failure::note(&format!("chronik: warning: the metadata may be outdated: {NO_CONTROLLER}. {REMEDY}"));
            });
        }
        Ok(client)
    }
}
