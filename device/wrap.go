package device

// Wrap returns a Device whose memory is d and whose executors use d's streams, so
// that a wrapper sees each operation finish. Streams stay as independent of the
// caller and of each other as d's are; their events are the wrapper's own. Closing it closes d.
func Wrap(d Device, executor func(stream string, s Stream) Executor) Device {
	return &host{info: d.Info(), memory: d, inner: true, open: func(name string) (Executor, error) {
		return executor(name, d.NewStream(name)), nil
	}}
}
