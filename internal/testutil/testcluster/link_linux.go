package testcluster

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// ConfigureLink sets the MTU of the node's link and the congestion control of
// its future TCP connections.
func (n *Node) ConfigureLink(mtu int, congestionControl string) error {
	return errors.Join(
		run(n.network.Command("ip", "link", "set", n.port, "mtu", strconv.Itoa(mtu))),
		run(n.Command("ip", "link", "set", "eth0", "mtu", strconv.Itoa(mtu))),
		run(n.Command("ip", "route", "replace", "10.77.0.0/24", "dev", "eth0", "congctl", congestionControl)),
	)
}

// LimitRate limits the node's outgoing traffic with a token bucket, or removes
// the limit if bytesPerSecond is 0. Open connections survive the change.
func (n *Node) LimitRate(bytesPerSecond float64) error {
	// The bucket covers timer latency and holds at least two GSO packets.
	return n.LimitRateAndBurst(bytesPerSecond, max(int(bytesPerSecond/1000), 128<<10))
}

// LimitRateAndBurst is LimitRate with a bucket of burst bytes, which an idle link
// passes without delay. It must hold at least one frame.
func (n *Node) LimitRateAndBurst(bytesPerSecond float64, burst int) error {
	qdisc := "pfifo"
	if bytesPerSecond > 0 {
		qdisc = fmt.Sprintf("tbf rate %.0fbit burst %d limit 16m", 8*bytesPerSecond, burst)
	}
	return run(n.Command("tc", strings.Fields("qdisc replace dev eth0 root "+qdisc)...))
}

// SentBytes returns the transmit counter of the node's interface.
func (n *Node) SentBytes() (int64, error) {
	const transmitBytes = 8 // column of /proc/net/dev
	_, line, _ := strings.Cut(n.ProcFile(1, "net/dev"), "eth0:")
	counters := strings.Fields(line)
	if len(counters) <= transmitBytes {
		return 0, fmt.Errorf("node %s has no counters for eth0", n.Name)
	}
	return strconv.ParseInt(counters[transmitBytes], 10, 64)
}
