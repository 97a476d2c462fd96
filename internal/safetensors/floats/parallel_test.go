package floats

import (
	"io"
	"testing"
)

func TestPipelineOverlapsAndStopsAtFirstError(t *testing.T) {
	var p Pipeline[int]
	nextFilled := make(chan bool)
	for i := range 4 {
		buffer := p.Buffer(1)
		buffer[0] = i
		if i > 0 {
			nextFilled <- true
		}
		err := p.Consume(func() error {
			<-nextFilled
			if buffer[0] != i {
				t.Errorf("buffer %d was overwritten while in use", i)
			}
			return map[int]error{2: io.ErrShortWrite}[i]
		})
		if (err != nil) != (i == 3) {
			t.Fatalf("buffer %d: error %v", i, err)
		}
	}
	if err := p.Wait(); err != io.ErrShortWrite {
		t.Errorf("Wait = %v", err)
	}
}

func TestPipelinePanicReachesCaller(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("Wait did not panic")
		}
	}()
	var p Pipeline[int]
	p.Consume(func() error { panic("broken") })
	p.Wait()
}
