// Command widetxn commits a nested transaction that compares more than 20,000 keys, which etcdctl cannot express.
//
// Usage: widetxn ENDPOINT PREFIX
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	client, err := clientv3.NewFromURL(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	prefix := os.Args[2] + "/wide/"
	put := func(key any) []clientv3.Op { return []clientv3.Op{clientv3.OpPut(fmt.Sprint(prefix, key), "")} }
	exists := clientv3.Compare(clientv3.Version(prefix), ">", 0).WithPrefix()
	var puts, nested []clientv3.Op
	for i := range 16 {
		puts = append(puts, put(i)...)
		compares := append(slices.Repeat([]clientv3.Cmp{exists}, 100), clientv3.Compare(clientv3.Version(prefix), "=", i%2))
		nested = append(nested, clientv3.OpTxn(compares, put(fmt.Sprint("then", i)), put(fmt.Sprint("else", i))))
	}
	for _, ops := range [][]clientv3.Op{puts, nested} {
		if _, err := client.Txn(context.Background()).Then(ops...).Commit(); err != nil {
			log.Fatal(err)
		}
	}
}
