package provenance

import "strconv"

const (
	// RayMemory is an allowance in bytes for Ray's own processes and gofsdp's agent in a pod.
	RayMemory = 1 << 30
	// CacheMemoryVariable is the bytes of a worker's RAM that its Hub cache will take.
	CacheMemoryVariable = "GOFSDP_CACHE_MEMORY"
	// RayMonitorVariable turns off Ray's memory monitor if it is 0.
	RayMonitorVariable = "RAY_memory_monitor_refresh_ms"
)

// CacheMemory returns the value of CacheMemoryVariable in a pod's environment, or 0.
func CacheMemory(getenv func(string) string) int64 {
	bytes, _ := strconv.ParseInt(getenv(CacheMemoryVariable), 10, 64)
	return max(bytes, 0)
}

// RayKillThreshold returns the usage above which Ray's memory monitor kills jobs in a pod with
// this environment and memory limit. It is the limit if the monitor is off.
func RayKillThreshold(getenv func(string) string, limit int64) int64 {
	if getenv(RayMonitorVariable) == "0" {
		return limit
	}
	share, err := strconv.ParseFloat(getenv("RAY_memory_usage_threshold"), 64)
	if err != nil || !(share > 0 && share <= 1) {
		share = 0.95
	}
	threshold := int64(share * float64(limit))
	if free, err := strconv.ParseInt(getenv("RAY_min_memory_free_bytes"), 10, 64); err == nil && free >= 0 {
		threshold = max(threshold, limit-free)
	}
	return threshold
}
