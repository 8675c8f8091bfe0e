//! Follows the guide from `docs/install.md` on, with the configuration and the commands of its pages.
//!
//! The nodes are processes on loopback addresses. `machines.sh` stands in for `ssh`, `apt` and `systemctl`.

use crate::command_line::directory;
use crate::tutorial::Shell;
use chronik_kit::manual::root;
use chronik_kit::ports::free_port;
use chronik_kit::wait::Wait;
use std::fs;
use std::time::Duration;

const PORTS: [&str; 5] = [":9092", ":9093", ":9094", ":9644", ":8443"];

struct Reader {
    shell: Shell,
    ports: [u16; PORTS.len()],
    dir: tempfile::TempDir,
}

impl Reader {
    fn new() -> Self {
        let dir = directory();
        let ports = PORTS.map(|_| free_port().expect("one is free"));
        let mut reader = Self { shell: Shell::start(dir.path()), ports, dir };
        let package = root().join("chronik-api");
        reader.run(&format!("SERVICE='{}/packaging/chronik.service'", package.display()));
        reader.run(&format!(". '{}/tests/command/guide/machines.sh'; touch chronik_1.deb", package.display()));
        // A block fails if one of its commands does. `set -e` would end the shell.
        reader.run("set -E; trap 'touch \"$HOME/failed\"' ERR");
        reader
    }

    /// Runs commands that must succeed, and returns their output.
    fn run(&mut self, commands: &str) -> String {
        let (code, output) = self.shell.run(commands);
        assert!(code == 0 && !self.dir.path().join("failed").exists(), "{commands}\nhas failed:\n{output}");
        output
    }

    /// The blocks of one language in the section whose heading begins so, with the addresses of the test.
    fn blocks(&self, page: &str, heading: &str, language: &str) -> Vec<String> {
        let mut text = fs::read_to_string(root().join("chronik-api/docs").join(page)).expect("it is there");
        for node in ["1", "2", "3", "4", "$n"] {
            text = text.replace(&format!("node-{node}.example"), &format!("127.0.0.{node}"));
        }
        for (shown, port) in PORTS.iter().zip(self.ports) {
            text = text.replace(shown, &format!(":{port}"));
        }
        let text = text.replace("/backups/", "backups/");
        let section = text.split("\n## ").find(|section| section.starts_with(heading)).expect(heading);
        let blocks = section.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
        let blocks: Vec<String> = blocks.filter(|(it, _)| *it == language).map(|(_, code)| code.to_owned()).collect();
        assert!(!blocks.is_empty(), "{page} has no block `{language}` below {heading}");
        blocks
    }

    /// Runs the commands of a section, and returns their output.
    fn follow(&mut self, page: &str, heading: &str) -> String {
        let mut output = String::new();
        for block in self.blocks(page, heading, "sh") {
            if block.starts_with("# On each node") {
                output += &self.run(&format!("for n in 1 2 3; do on $n '{}'; done", block.replace('\'', r"'\''")));
            } else {
                output += &self.run(&block);
            }
        }
        output
    }

    /// Writes the page's configuration into the folder of a node, with its own values.
    fn configure(&mut self, node: u8) {
        let mut own = String::new();
        for line in self.blocks("install.md", "2. Write the configuration", "toml")[0].lines() {
            let mut line = format!("{line}\n");
            if line.ends_with("# own\n") {
                for before in ["id = ", "zone-", "127.0.0."] {
                    line = line.replace(&format!("{before}1"), &format!("{before}{node}"));
                }
            }
            own += &line;
        }
        fs::write(self.dir.path().join(format!("node-{node}/page.toml")), own).expect("it can be written");
        self.run(&format!("configure {node}"));
    }

    fn assert_has_the_order(&mut self) {
        assert_eq!(self.run("chronik consume orders --from-beginning --exit-at-end"), "order 1\n");
    }

    fn assert_node_stores_the_order(&mut self, node: u8) {
        self.run(&format!("grep -r 'order 1' machines/{node}/var/lib/chronik/logs"));
    }
}

fn install(reader: &mut Reader) {
    reader.follow("install.md", "1. Create certificates");
    (1..=3).for_each(|node| reader.configure(node));
    let checked = reader.follow("install.md", "3. Start the nodes");
    assert!(!checked.to_lowercase().contains("warning"), "{checked}");
    let status = reader.follow("install.md", "4. Check the cluster");
    assert!(status.matches(" serves ").count() == 3 && status.contains("zone-3"), "{status}");
    reader.run("[ -z \"$(find machines -path '*/etc/default/chronik')\" ]");

    assert!(reader.follow("applications.md", "# Connect applications").ends_with("order 1\n"));
    let refused = reader.run("! chronik consume orders --group billing -e --user shop --password-file shop.password");
    assert!(refused.contains("AUTHORIZATION_FAILED"), "{refused}");
    assert!(reader.follow("watching.md", "# Watch the cluster").contains("billing"));
}

fn lose_a_topic(reader: &mut Reader) {
    reader.follow("keeping-data.md", "Back up");
    reader.follow("keeping-data.md", "Undo a deletion");
    reader.assert_has_the_order();
    reader.run("chronik topic delete orders --now");
    let restored = reader.follow("keeping-data.md", "Restore a topic");
    assert!(restored.contains("restored offsets: billing"), "{restored}");
    reader.assert_has_the_order();
}

fn fail(reader: &mut Reader) {
    reader.run("on 2 'stop KILL'");
    assert!(reader.follow("failures.md", "# When something fails").contains("as node 1 sees it"));
    reader.follow("failures.md", "A node is down");
    reader.follow("failures.md", "A disk is full");
    reader.run("on 2 'systemctl stop chronik; rm -r /var/lib/chronik; mkdir -p /var/lib/chronik/lost+found'");
    reader.follow("failures.md", "A disk is lost");
    reader.assert_node_stores_the_order(2);
}

fn operate(reader: &mut Reader) {
    let restarted = reader.follow("operations.md", "Restart all nodes");
    assert_eq!(restarted.matches("The cluster is healthy").count(), 3, "{restarted}");
    reader.follow("operations.md", "Upgrade");
    reader.follow("operations.md", "Renew certificates");
    reader.run("cmp certs/node-3.pem machines/3/etc/chronik/node.pem");

    let [certificate, rebalance, drain] = &reader.blocks("operations.md", "Add or remove a node", "sh")[..] else {
        panic!("the section has three blocks");
    };
    reader.run(certificate);
    reader.run("mkdir node-4; cp certs/ca.pem *.token node-4");
    reader.run("cp certs/node-4.pem node-4/node.pem; cp certs/node-4.key node-4/node.key");
    reader.configure(4);
    reader.run("scp -r node-4 127.0.0.4:setup; scp chronik_1.deb 127.0.0.4:");
    reader.run("on 4 'apt install chronik_1.deb; cp setup/* /etc/chronik; systemctl start chronik'");
    Wait::at_most(Duration::from_secs(60)).pause_ms(200).until("node 4 serves", || {
        let status = reader.run("chronik cluster status");
        if status.matches(" serves ").count() == 4 { Ok(()) } else { Err(status) }
    });
    reader.run(rebalance);
    reader.run(drain);
    reader.assert_node_stores_the_order(4);
    reader.assert_has_the_order();
}

#[test]
fn a_reader_installs_repairs_and_operates_a_secured_cluster() {
    let mut reader = Reader::new();
    install(&mut reader);
    lose_a_topic(&mut reader);
    fail(&mut reader);
    operate(&mut reader);
}
