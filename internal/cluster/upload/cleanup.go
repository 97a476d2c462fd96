package upload

import (
	"os"
	"os/exec"
	"syscall"
)

// CleanupCommand is the subcommand of this program that calls RemoveWhenUnused.
const CleanupCommand = "remove-inputs"

// startCleaner starts a process that removes the unpacked files even if this one gets SIGKILL. The caller holds
// the shared lock. Ray stops a job by killing its process group and its descendants, so the cleaner is neither.
func startCleaner() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	detach := exec.Command("/bin/sh", "-c", `"$0" "$1" &`, self, CleanupCommand)
	detach.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return detach.Run()
}

// RemoveWhenUnused waits until no process uses the unpacked files in the working directory, and removes them.
func RemoveWhenUnused() error {
	m, err := ReadManifest()
	if err != nil || m == nil {
		return err
	}
	lock, err := os.Open(ManifestFile)
	if err != nil {
		return err
	}
	defer lock.Close()
	return m.removeFiles(lock, syscall.LOCK_EX)
}

// removeFiles removes the unpacked files once it has locked the manifest in the given mode.
func (m *Manifest) removeFiles(lock *os.File, mode int) error {
	if err := flock(lock, mode); err != nil {
		return err
	}
	_ = os.Remove(unpackedFile)
	for _, f := range m.Files {
		_ = os.Remove(f.Name) // Ray removes what is left
	}
	return nil
}

func flock(f *os.File, mode int) error {
	for {
		if err := syscall.Flock(int(f.Fd()), mode); err != syscall.EINTR {
			return err
		}
	}
}
