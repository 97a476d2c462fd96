package text

import "testing"

func TestBytes(t *testing.T) {
	for n, want := range map[int64]string{
		0: "0 B", 1023: "1023 B", 1536: "1.5 KiB", 1023999: "1000 KiB", 1<<20 - 512: "1024 KiB",
		1000 << 20: "1000 MiB", 24 << 30: "24 GiB", 1 << 51: "2048 TiB",
	} {
		if got := Bytes(n); got != want {
			t.Errorf("Bytes(%d) = %q, want %q", n, got, want)
		}
	}
}

func TestCount(t *testing.T) {
	for _, c := range []struct {
		n          int
		noun, want string
	}{
		{0, "GPU", "0 GPUs"},
		{1, "batch", "1 batch"},
		{2, "batch", "2 batches"},
		{2, "epoch", "2 epochs"},
		{3, "process", "3 processes"},
	} {
		if got := Count(c.n, c.noun); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestEditDistance(t *testing.T) {
	for _, c := range []struct {
		a, b string
		want int
	}{{"", "", 0}, {"", "abc", 3}, {"kitten", "sitting", 3}, {"steps", "setps", 1}, {"a", "abcdefgh", 5}} {
		if ab, ba := EditDistance(c.a, c.b, 5), EditDistance(c.b, c.a, 5); ab != c.want || ba != c.want {
			t.Errorf("%q and %q: got %d and %d, want %d", c.a, c.b, ab, ba, c.want)
		}
	}
}
