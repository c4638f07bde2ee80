package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// three is a cluster of three members, by what they are now.
type three struct {
	leader, follower, other *server
	added                   uint64
}

// placed is a question to one of three members, or about them.
type placed struct {
	name string
	ask  func(context.Context, *three) string
}

// connectThree waits until they agree on who leads.
func connectThree(ctx context.Context, endpoints string) *three {
	var all []*server
	for _, endpoint := range strings.Split(endpoints, ",") {
		all = append(all, connect(ctx, endpoint))
	}
	t := &three{all[0], all[1], all[2], 0}
	t.settle(ctx)
	return t
}

func (t *three) settle(ctx context.Context) {
	all := []*server{t.leader, t.follower, t.other}
	for ctx.Err() == nil {
		leaders := map[uint64]bool{}
		for _, s := range all {
			if now, err := s.maintenance.Status(ctx, &pb.StatusRequest{}); err == nil {
				leaders[now.Leader] = true
			}
		}
		place := slices.IndexFunc(all, func(s *server) bool { return leaders[s.member] })
		if len(leaders) == 1 && place >= 0 {
			t.leader = all[place]
			all = slices.Delete(all, place, place+1)
			t.follower, t.other = all[0], all[1]
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
	fmt.Fprintln(os.Stderr, "three members do not agree on who leads:", t.leader.url)
	os.Exit(2)
}

// told replaces ids and URLs by what their member is.
func (t *three) told(s *server, answer proto.Message, members []*pb.Member, err error) string {
	names := map[uint64]uint64{t.leader.member: 1, t.follower.member: 2, t.other.member: 3, t.added: 4}
	for _, m := range members {
		if m.ID = names[m.ID]; m.ID < 4 {
			m.Name, m.PeerURLs, m.ClientURLs = "", nil, nil
		}
	}
	slices.SortFunc(members, func(a, b *pb.Member) int { return int(a.ID) - int(b.ID) })
	return told(s, answer, err)
}

// of picks who is asked, or who it is about.
type of func(*three) *server

func leader(t *three) *server   { return t.leader }
func follower(t *three) *server { return t.follower }
func other(t *three) *server    { return t.other }

func listOf(name string, asked of, linearizable bool) placed {
	return placed{name, func(ctx context.Context, t *three) string {
		a, err := asked(t).cluster.MemberList(ctx, &pb.MemberListRequest{Linearizable: linearizable})
		return t.told(asked(t), a, a.GetMembers(), err)
	}}
}

func leadBy(name string, asked of, next func(*three) uint64) placed {
	return placed{name, func(ctx context.Context, t *three) string {
		s := asked(t)
		a, err := s.maintenance.MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: next(t)})
		out := t.told(s, a, nil, err)
		t.settle(ctx)
		return out
	}}
}

// addBy waits until the members have been connected for long enough, where that is what is missing.
func addBy(name string, asked of, learner, waits bool, url string) placed {
	return placed{name, func(ctx context.Context, t *three) string {
		for {
			a, err := asked(t).cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{url}, IsLearner: learner})
			if waits && err != nil && strings.Contains(err.Error(), "unhealthy cluster") && ctx.Err() == nil {
				time.Sleep(200 * time.Millisecond)
				continue
			}
			if err == nil {
				t.added, a.Member.ID = a.Member.ID, 4
			}
			return t.told(asked(t), a, a.GetMembers(), err)
		}
	}}
}

func promoteBy(name string, asked of, id func(*three) uint64) placed {
	return placed{name, func(ctx context.Context, t *three) string {
		a, err := asked(t).cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: id(t)})
		return t.told(asked(t), a, a.GetMembers(), err)
	}}
}

func removeBy(name string, asked of, id func(*three) uint64) placed {
	return placed{name, func(ctx context.Context, t *three) string {
		a, err := asked(t).cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id(t)})
		return t.told(asked(t), a, a.GetMembers(), err)
	}}
}

// leaveBy has a member remove itself. An etcd that learns early enough that it was removed ends before it has
// answered ("server stopped", or a connection that ends), so that what counts is who is left, which the next question asks.
func leaveBy(name string, asked of) placed {
	return placed{name, func(ctx context.Context, t *three) string {
		out := removeBy(name, asked, id(asked)).ask(ctx, t)
		if strings.HasPrefix(out, "Unavailable") || strings.HasPrefix(out, "{") {
			return "removed"
		}
		return out
	}}
}

func theAdded(t *three) uint64 { return t.added }
func nobody(*three) uint64     { return 404 }
func id(who of) func(*three) uint64 {
	return func(t *three) uint64 { return who(t).member }
}

func ofThree() []placed {
	// A URL of its own for each: etcd makes ids of URLs and seconds.
	nowhere := func(n int) string { return fmt.Sprintf("http://127.0.0.1:%d", n) }
	return []placed{
		listOf("the leader lists members", leader, true),
		listOf("a follower lists members", follower, true),
		listOf("a follower lists members as it knows them", follower, false),
		leadBy("a follower is asked who is to lead", follower, id(other)),
		leadBy("a stranger is to lead", leader, nobody),
		leadBy("the leader is to lead", leader, id(leader)),
		leadBy("a follower is to lead", leader, id(follower)),
		leadBy("who led is to lead again", leader, id(other)),
		promoteBy("a follower is asked to promote one that votes", follower, id(other)),
		promoteBy("a follower is asked to promote a stranger", follower, nobody),
		addBy("a follower is asked to add a learner", follower, true, true, nowhere(1)),
		listOf("another lists it", other, true),
		promoteBy("a follower is asked to promote one that never started", follower, theAdded),
		promoteBy("the leader is, too", leader, theAdded),
		leadBy("a learner is to lead", leader, theAdded),
		addBy("a second learner", other, true, false, nowhere(2)),
		removeBy("a follower is asked to remove the learner", follower, theAdded),
		removeBy("and again", other, theAdded),
		addBy("a voter that does not start", follower, false, true, nowhere(3)),
		addBy("another one beside it", leader, false, false, nowhere(4)),
		addBy("a learner beside it", leader, true, false, nowhere(5)),
		removeBy("it goes", follower, theAdded),
		listOf("three are left", leader, true),
		leaveBy("a follower is asked to remove itself", follower),
		listOf("two are left", leader, true),
	}
}
