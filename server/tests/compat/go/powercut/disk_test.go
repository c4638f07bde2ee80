package powercut

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

const (
	// The second disk is for --wal-dir. On a shared journal, a sync of one directory would hide a missing sync of the other.
	disks      = 2
	diskBytes  = 1 << 30
	blockBytes = 4096
	// A record of the log has the disk, the offset of a block or flushOffset, and the block.
	recordBytes = 16 + blockBytes
	flushOffset = -1
)

// disk is a FUSE file that logs its writes and flushes. A loop device turns each cache flush into an fsync of this file.
type disk struct {
	fs.Inode
	number     int
	image, log *os.File
	// All disks share the lock and the log, so that the log has the order of their operations.
	lock *sync.Mutex
}

func imagePath(number int) string { return at(fmt.Sprint("image", number)) }

// serveDisks serves fuse/N for each imagePath(N), until the process exits.
func serveDisks() error {
	log, err := os.OpenFile(at("log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err = errors.Join(err, os.Mkdir(at("fuse"), 0o700)); err != nil {
		return err
	}
	root, lock := &fs.Inode{}, &sync.Mutex{}
	_, err = fs.Mount(at("fuse"), root, &fs.Options{MountOptions: fuse.MountOptions{DirectMountStrict: true}})
	for number := 0; number < disks && err == nil; number++ {
		d := &disk{number: number, log: log, lock: lock}
		d.image, err = os.Create(imagePath(number))
		root.AddChild(fmt.Sprint(number), root.NewPersistentInode(context.Background(), d, fs.StableAttr{}), false)
	}
	return err
}

func (d *disk) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, diskBytes
	return 0
}

// Open bypasses the page cache, because the tests replace the image between mounts.
func (d *disk) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO, 0
}

func (d *disk) Read(_ context.Context, _ fs.FileHandle, data []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	count, err := d.image.ReadAt(data, offset)
	if err == io.EOF {
		err = nil
	}
	return fuse.ReadResultData(data[:count]), fs.ToErrno(err)
}

func (d *disk) Write(_ context.Context, _ fs.FileHandle, data []byte, offset int64) (uint32, syscall.Errno) {
	if offset%blockBytes != 0 || len(data)%blockBytes != 0 {
		return 0, syscall.EINVAL
	}
	d.lock.Lock()
	defer d.lock.Unlock()
	_, err := d.image.WriteAt(data, offset)
	for done := 0; done < len(data) && err == nil; done += blockBytes {
		err = d.record(offset+int64(done), data[done:])
	}
	return uint32(len(data)), fs.ToErrno(err)
}

func (d *disk) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	d.lock.Lock()
	defer d.lock.Unlock()
	return fs.ToErrno(d.record(flushOffset, nil))
}

func (d *disk) record(offset int64, data []byte) error {
	var record [recordBytes]byte
	binary.LittleEndian.PutUint64(record[:], uint64(d.number))
	binary.LittleEndian.PutUint64(record[8:], uint64(offset))
	copy(record[16:], data)
	_, err := d.log.Write(record[:])
	return err
}

// operation is a write of one block, or a flush.
type operation struct {
	disk   int
	offset int64
	block  []byte
}

func readLog() (log []operation, err error) {
	data, err := os.ReadFile(at("log"))
	for ; len(data) >= recordBytes; data = data[recordBytes:] {
		number, offset := binary.LittleEndian.Uint64(data), binary.LittleEndian.Uint64(data[8:])
		log = append(log, operation{int(number), int64(offset), data[16:recordBytes]})
	}
	return log, err
}
