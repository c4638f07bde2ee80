package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// who a request is about: each server has ids of its own.
type who func(*server) uint64

func itself(s *server) uint64   { return s.member }
func newest(s *server) uint64   { return s.added }
func stranger(_ *server) uint64 { return 404 }

// changed makes an answer about members comparable. The newest is 2, and known from here on.
func changed(s *server, added *pb.Member, members []*pb.Member) {
	if added != nil {
		s.added = added.ID
		added.ID = 2
	}
	for _, m := range members {
		switch m.ID {
		case s.member:
			m.ID, m.Name, m.PeerURLs, m.ClientURLs = 1, "", nil, nil
		case s.added:
			m.ID = 2
		}
	}
	slices.SortFunc(members, func(a, b *pb.Member) int { return int(a.ID) - int(b.ID) })
}

func changing[A proto.Message](name string, ask func(context.Context, *server) (A, []*pb.Member, error)) question {
	return question{"members: " + name, func(ctx context.Context, s *server) string {
		answer, members, err := ask(ctx, s)
		if err == nil {
			var added *pb.Member
			if a, ok := any(answer).(*pb.MemberAddResponse); ok {
				added = a.Member
			}
			changed(s, added, members)
		}
		return told(s, answer, err)
	}}
}

func add(name string, learner bool, urls ...string) question {
	return changing(name, func(ctx context.Context, s *server) (*pb.MemberAddResponse, []*pb.Member, error) {
		a, err := s.cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: urls, IsLearner: learner})
		return a, a.GetMembers(), err
	})
}

func remove(name string, member who) question {
	return changing(name, func(ctx context.Context, s *server) (*pb.MemberRemoveResponse, []*pb.Member, error) {
		a, err := s.cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: member(s)})
		return a, a.GetMembers(), err
	})
}

func update(name string, member who, urls ...string) question {
	return changing(name, func(ctx context.Context, s *server) (*pb.MemberUpdateResponse, []*pb.Member, error) {
		a, err := s.cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: member(s), PeerURLs: urls})
		return a, a.GetMembers(), err
	})
}

func promote(name string, member who) question {
	return changing(name, func(ctx context.Context, s *server) (*pb.MemberPromoteResponse, []*pb.Member, error) {
		a, err := s.cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: member(s)})
		return a, a.GetMembers(), err
	})
}

func lead(name string, member who) question {
	return question{"members: " + name, func(ctx context.Context, s *server) string {
		a, err := s.maintenance.MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: member(s)})
		return told(s, a, err)
	}}
}

// inJSON asks by the gateway about a member.
func inJSON(name, path, body string, member who) question {
	return question{"members: in JSON, " + name, func(ctx context.Context, s *server) string {
		return gateway(name, path, fmt.Sprintf(body, strconv.FormatUint(member(s), 10))).ask(ctx, s)
	}}
}

// changes adds learners alone, and removes them again: a voter that never starts would cost a single member its quorum.
func changes() []question {
	const first, second, third = "http://127.0.0.1:1", "http://127.0.0.1:2", "http://127.0.0.1:3"
	out := []question{}
	for _, bad := range [][]string{
		{}, {""}, {"nonsense"}, {"127.0.0.1:1"}, {"http://127.0.0.1"}, {"http://127.0.0.1:1/"}, {"http://127.0.0.1:1/path"},
		{"ftp://127.0.0.1:1"}, {first, "http://"}, {"http://127.0.0.1:x"}, {"http://::1:1"},
	} {
		out = append(out, add(fmt.Sprintf("add %q", bad), true, bad...))
	}
	return append(out,
		promote("promote one that votes", itself),
		promote("promote a stranger", stranger),
		remove("remove a stranger", stranger),
		remove("remove the last one", itself),
		update("move a stranger", stranger, first),
		lead("a stranger is to lead", stranger),
		lead("nobody is to lead", func(*server) uint64 { return 0 }),
		lead("the leader is to lead", itself),
		add("add a learner", true, " "+second+" ", first, "unix:///tmp/alike.sock"),
		add("add another where one is", true, second),
		add("add another", true, third),
		add("add a voter where a learner is", false, first),
		promote("promote one that never started", newest),
		lead("a learner is to lead", newest),
		update("move the learner", newest, third, second),
		update("move the member to the learner", itself, third),
		update("move the member", itself, first),
		update("move the learner to the member", newest, third, first),
		remove("remove the learner", newest),
		remove("remove it again", newest),
		promote("promote it after all", newest),
		update("move it after all", newest, second),
		inJSON("add nowhere", "/v3/cluster/member/add", `{"peerURLs":["%s"]}`, stranger),
		inJSON("add a learner", "/v3/cluster/member/add", `{"peerURLs":["http://127.0.0.1:1%s"],"isLearner":true}`, stranger),
		inJSON("promote it", "/v3/cluster/member/promote", `{"ID":"%s"}`, newest),
		inJSON("move it", "/v3/cluster/member/update", `{"ID":"%s","peerURLs":["http://127.0.0.1:5"]}`, newest),
		inJSON("it is to lead", "/v3/maintenance/transfer-leadership", `{"targetID":"%s"}`, newest),
		inJSON("the leader is to lead", "/v3/maintenance/transfer-leadership", `{"targetID":"%s"}`, itself),
		inJSON("remove it", "/v3/cluster/member/remove", `{"ID":"%s"}`, newest),
		inJSON("remove it again", "/v3/cluster/member/remove", `{"ID":"%s"}`, newest),
	)
}
