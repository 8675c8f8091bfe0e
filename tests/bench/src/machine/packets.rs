//! Counts the packets of all processes in this network namespace.

/// The TCP segments and UDP datagrams that were sent so far.
pub fn sent() -> Option<u64> {
    sent_in(&super::read("/proc/net/snmp"))
}

fn sent_in(table: &str) -> Option<u64> {
    // Each protocol has a line of names, and then one of values.
    let counter = |protocol: &str, name: &str| -> Option<u64> {
        let mut lines = table.lines().filter_map(|line| line.strip_prefix(protocol));
        let column = lines.next()?.split_whitespace().position(|it| it == name)?;
        lines.next()?.split_whitespace().nth(column)?.parse().ok()
    };
    Some(counter("Tcp:", "OutSegs")? + counter("Udp:", "OutDatagrams")?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn sent_segments_and_datagrams_count() {
        let table = "Tcp: InSegs OutSegs\nTcp: 1 20\nUdp: OutDatagrams NoPorts\nUdp: 300 4\nUdpLite: OutDatagrams\nUdpLite: 5\n";
        assert_eq!(super::sent_in(table), Some(320));
        assert_eq!(super::sent_in(""), None);
    }
}
