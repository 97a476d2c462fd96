package nvlibs

// The size of ncclProxyOpsPool (NCCL's src/include/proxy.h) in NCCL 2.27, and in 2.28 to 2.30.
const proxyPoolBytes227, proxyPoolBytes = 33_030_528, 34_210_176

// minCommunicators of a rank: one gathers and one reduces.
const minCommunicators = 2

// ShmBytes returns the free space in /dev/shm without which an NCCL version cannot start a node's ranks.
//
// With NCCL_RUNTIME_CONNECT=0, which ranks get unless the user sets it, each rank of a communicator connects to
// its network proxy, also on one node (initTransportsRank in src/init.cc). That allocates the proxy's pool in full.
// The result is a lower bound, because GPUs without peer access may keep their buffers there too.
func ShmBytes(version string, ranks int, getenv func(string) string) int64 {
	if connect := getenv("NCCL_RUNTIME_CONNECT"); connect != "" && connect != "0" {
		return 0
	}
	pools := int64(ranks) * minCommunicators
	if _, minor := parseVersion(version); minor == 27 {
		return pools * proxyPoolBytes227
	}
	return pools * proxyPoolBytes
}
