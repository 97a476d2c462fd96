// Package testcluster runs several isolated nodes on one Linux machine, for
// end-to-end tests. It needs root, iproute2 and util-linux.
//
// A [Network] is a bridge in a private network namespace with no default route,
// so nothing in it can reach the host's networks, and any number of networks can
// coexist. A [Node] resembles a pod: it has its own network, mount, PID, IPC and
// UTS namespaces, and an empty root directory into which the host's system
// directories are mounted read-only. All processes end when the test does, even
// if the test binary is killed.
package testcluster
