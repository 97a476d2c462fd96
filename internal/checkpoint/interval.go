package checkpoint

import "time"

const (
	maxAdapterLoss   = 5 * time.Minute // the training time that a lost node may cost an adapter run
	minAutoInterval  = 4 * time.Minute
	maxAutoInterval  = 30 * time.Minute
	intervalPerSave  = 10
	assumedWriteRate = 125 << 20 // bytes per second, as on a default gp3 volume
)

// AssumedSaveTime estimates the time to save a checkpoint of this size before any was timed.
func AssumedSaveTime(bytes int64) time.Duration {
	return time.Duration(float64(bytes) / assumedWriteRate * float64(time.Second))
}

// AutoInterval returns the training time between checkpoints under run.checkpoint.every: auto.
// save is the duration of one save, and pause is the part of it in which training waits.
// adapter is also set for a partly frozen model.
//
// A lost node costs an interval and the save that follows it. For an adapter, they take at most
// five minutes even if that save is twice as slow as the last. Other checkpoints, and adapters
// too large for that, pause training for at most a tenth of the interval.
func AutoInterval(adapter bool, save, pause time.Duration) time.Duration {
	if interval := maxAdapterLoss - 2*save; adapter && interval >= save {
		return min(interval, minAutoInterval)
	}
	return max(minAutoInterval, min(intervalPerSave*save, maxAutoInterval), save, intervalPerSave*pause)
}

// SkipsLateSave reports whether run.checkpoint.every: auto skips a save because training ends before it
// would be durable. left is the training time after the save is due, and save its duration, in seconds.
func SkipsLateSave(left, save float64) bool { return left < save }

// SkipsFinalSave reports whether a finished run has nothing worth saving: on random tokens it only
// checks the infrastructure. every is run.checkpoint.every.
func SkipsFinalSave(every string, randomData bool) bool { return randomData && every == "auto" }

// StagingFits reports whether a node with that much RAM can save in the background. need is the bytes of
// its ranks with their staging copies. A fifth of the RAM is left to the rest of the machine.
func StagingFits(need, ram int64) bool { return need <= ram/10*8 }
