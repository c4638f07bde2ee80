// Command etcd is the unmodified etcd 3.7.5 server, for tests that start etcd and detcd with the same flags.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() { etcdmain.Main(os.Args) }
