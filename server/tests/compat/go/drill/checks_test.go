package drill

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// checkAll verifies what must hold after every step.
func (d *drill) checkAll() {
	d.eventually("one cluster of three voters", d.oneCluster)
	d.checkClients()
	d.checkDoctor()
}

func (d *drill) checkClients() {
	for _, client := range d.clients {
		client.check(d)
	}
}

func (d *drill) checkDoctor() {
	command := d.manual.block("secure-doctor")
	if !d.archiving {
		command += " --ignore backup"
	}
	d.eventually("a clean doctor", d.admin.succeeds(command))
}

// ask connects to one member as root.
func (d *drill) ask(member *host, request func(context.Context, *clientv3.Client) error) error {
	connection := connect(d.admin, "root", member)
	defer connection.Close()
	ctx, cancel := requestContext()
	defer cancel()
	if err := request(ctx, connection); err != nil {
		return fmt.Errorf("%s: %w", member.name, err)
	}
	return nil
}

// oneCluster also passes a value from each member to the next, because separate clusters can have equal IDs.
func (d *drill) oneCluster() error {
	nonce := time.Now().String()
	for i, member := range d.members {
		err := d.ask(member, func(ctx context.Context, c *clientv3.Client) error {
			put, err := c.Put(ctx, "/probe", nonce, clientv3.WithPrevKV())
			if err != nil {
				return err
			}
			if i > 0 && string(put.PrevKv.GetValue()) != nonce {
				return fmt.Errorf("it lacks a write that %s has acknowledged", d.members[i-1].name)
			}
			auth, err := c.AuthStatus(ctx)
			if err != nil {
				return err
			}
			if !auth.Enabled {
				d.Fatalf("%s serves with auth disabled", member.name)
			}
			return hasVoters(ctx, c, len(d.members))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func hasVoters(ctx context.Context, c *clientv3.Client, count int) error {
	list, err := c.MemberList(ctx)
	if err != nil {
		return err
	}
	voters := 0
	for _, member := range list.Members {
		if !member.IsLearner && len(member.ClientURLs) > 0 {
			voters++
		}
	}
	if voters != count || len(list.Members) != count {
		return fmt.Errorf("the members are %v", list.Members)
	}
	return nil
}

// revisionAt returns a revision that the member has applied, and that includes every write acknowledged so far.
func (d *drill) revisionAt(member *host) (revision int64) {
	d.eventually("a linearizable read", func() error {
		return d.ask(member, func(ctx context.Context, c *clientv3.Client) error {
			response, err := c.Get(ctx, "/probe")
			if err == nil {
				revision = response.Header.Revision
			}
			return err
		})
	})
	return revision
}
