package drill

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// A client runs until the end of the drill, without a restart.
type client interface {
	// check waits until the client has done new work, and fails the drill if a guarantee was broken.
	check(*drill)
}

// pace is the pause between a client's requests.
const pace = 100 * time.Millisecond

// A violation keeps the first broken guarantee that a client's goroutines have seen.
type violation struct{ first atomic.Pointer[string] }

func (v *violation) record(format string, values ...any) {
	v.first.CompareAndSwap(nil, new(fmt.Sprintf(format, values...)))
}

func (v *violation) requireNone(d *drill) {
	d.Helper()
	if text := v.first.Load(); text != nil {
		d.Fatal(*text)
	}
}

var requestTimeout = 3 * time.Second

func requestContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), requestTimeout)
}

func connect(admin *host, user string, members ...*host) *clientv3.Client {
	dir := admin.path(clusterDir + "/clients/" + user)
	files := transport.TLSInfo{CertFile: dir + "/client.crt", KeyFile: dir + "/client.key", TrustedCAFile: dir + "/client-ca.crt"}
	config := clientv3.Config{
		TLS:                  must(files.ClientConfig()),
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 5 * time.Second,
		Logger:               zap.NewNop(),
	}
	for _, member := range members {
		config.Endpoints = append(config.Endpoints, member.endpoint())
	}
	return must(clientv3.New(config))
}

// call sends JSON, and decodes a successful response into result unless that is nil.
func call(client *http.Client, method, url, body string, result any) error {
	ctx, cancel := requestContext()
	defer cancel()
	request := must(http.NewRequestWithContext(ctx, method, url, strings.NewReader(body)))
	request.Header.Set("Content-Type", "application/json")
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode/100 != 2 {
		text, _ := io.ReadAll(response.Body)
		return fmt.Errorf("%s %s: %s: %.300q", method, url, response.Status, text)
	}
	if result == nil {
		return nil
	}
	return json.NewDecoder(response.Body).Decode(result)
}
