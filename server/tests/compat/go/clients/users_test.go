package clients

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

// asUser logs in; the client ends with the test.
func asUser(t testing.TB, name, password string) (*clientv3.Client, error) {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints(t), DialTimeout: 5 * time.Second, Logger: zap.NewNop(), Username: name, Password: password,
	})
	if err == nil {
		t.Cleanup(func() { _ = c.Close() })
	}
	return c, err
}

// withUsers makes alice, who may read and write what is under p, and root, and turns auth on until the test ends. No test
// runs beside another.
func withUsers(ctx context.Context, t testing.TB, c *clientv3.Client, p string) (root, alice *clientv3.Client) {
	t.Helper()
	must := func(what string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	for name, password := range map[string]string{"root": "hush", "alice": "wonder"} {
		_, err := c.UserAdd(ctx, name, password)
		must("add "+name, err)
	}
	_, err := c.RoleAdd(ctx, "writer")
	must("add a role", err)
	_, err = c.RoleGrantPermission(ctx, "writer", p, clientv3.GetPrefixRangeEnd(p), clientv3.PermissionType(clientv3.PermReadWrite))
	must("grant a permission", err)
	for name, role := range map[string]string{"root": "root", "alice": "writer"} {
		_, err := c.UserGrantRole(ctx, name, role)
		must("grant a role to "+name, err)
	}
	_, err = c.AuthEnable(ctx)
	must("enable", err)
	root, err = asUser(t, "root", "hush")
	must("log in as root", err)
	t.Cleanup(func() {
		// The test's own time may be over.
		ctx, cancel := context.WithTimeout(context.Background(), bound)
		defer cancel()
		_, err := root.AuthDisable(ctx)
		for _, name := range []string{"root", "alice"} {
			_, gone := c.UserDelete(ctx, name)
			err = errors.Join(err, gone)
		}
		_, gone := c.RoleDelete(ctx, "writer")
		if err = errors.Join(err, gone); err != nil {
			t.Errorf("without users again: %v", err)
		}
	})
	alice, err = asUser(t, "alice", "wonder")
	must("log in as alice", err)
	return root, alice
}

func TestAUserDoesWhatItWasGranted(t *testing.T) {
	nobody, ctx := connect(t)
	p := prefix(t)
	_, alice := withUsers(ctx, t, nobody, p)

	put(ctx, t, alice, p+"a", "1")
	equal(t, "what she may read", "1", values(ctx, t, alice, p))
	answers := alice.Watch(ctx, p, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	equal(t, "created", true, next(t, answers).Created)
	put(ctx, t, alice, p+"b", "2")
	equal(t, "what she may watch", "+b=2", take(t, answers, p, 1))
	mutex := concurrency.NewMutex(session(t, alice, 60), p+"lock")
	for range 2 {
		if err := mutex.Lock(ctx); err != nil {
			t.Fatalf("a lock of her own: %v", err)
		}
		if err := mutex.Unlock(ctx); err != nil {
			t.Fatalf("a lock of her own: %v", err)
		}
	}

	outside := strings.TrimSuffix(p, "/")
	touches := func(op clientv3.Op) error {
		_, err := alice.Txn(ctx).Then(clientv3.OpPut(p+"a", "3"), op).Commit()
		return err
	}
	_, get := alice.Get(ctx, outside)
	_, wide := alice.Get(ctx, outside, clientv3.WithRange(p+"b"))
	_, administer := alice.UserList(ctx)
	watched := <-alice.Watch(ctx, outside)
	for what, err := range map[string]error{
		"get": get, "a range that is wider": wide, "txn": touches(clientv3.OpDelete(outside)), "list users": administer,
		// The client hands this one on as the server's text.
		"watch": watched.Err(),
	} {
		if err == nil || !strings.HasSuffix(err.Error(), rpctypes.ErrPermissionDenied.Error()) {
			t.Errorf("%s of what she was not granted: %v", what, err)
		}
	}
	equal(t, "a refused txn changes nothing", "1 2", values(ctx, t, alice, p))
	if _, err := nobody.Get(ctx, p); !errors.Is(err, rpctypes.ErrUserEmpty) {
		t.Errorf("get by nobody: %v", err)
	}
	if _, err := asUser(t, "alice", "land"); !errors.Is(err, rpctypes.ErrAuthFailed) {
		t.Errorf("a wrong password: %v", err)
	}
}

// The client logs in again by itself where its token is good no longer.
func TestALogInOutlivesChangesOfUsers(t *testing.T) {
	nobody, ctx := connect(t)
	p := prefix(t)
	root, alice := withUsers(ctx, t, nobody, p)
	put(ctx, t, alice, p+"a", "1")
	shared := strings.TrimSuffix(p, "/") + ".shared"
	put(ctx, t, root, shared, "2")
	if _, err := root.RoleGrantPermission(ctx, "writer", shared, clientv3.GetPrefixRangeEnd(shared), clientv3.PermissionType(clientv3.PermRead)); err != nil {
		t.Fatal(err)
	}
	equal(t, "by a new permission", "2", values(ctx, t, alice, shared))
	if _, err := root.UserChangePassword(ctx, "alice", "wonder"); err != nil {
		t.Fatal(err)
	}
	put(ctx, t, alice, p+"a", "3")
	equal(t, "by a new token", "3", values(ctx, t, alice, p))
	if _, err := root.UserRevokeRole(ctx, "alice", "writer"); err != nil {
		t.Fatal(err)
	}
	if _, err := alice.Put(ctx, p+"a", "4"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("put without the role: %v", err)
	}
}
