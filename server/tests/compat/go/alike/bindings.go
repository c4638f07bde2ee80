package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// binding is a path of the JSON gateway, and a request to it: 'json' stands for its base64, $member for the member that is
// asked, $added for the one that was added last, $port for a port that nobody has been at, $leader for who was elected last.
type binding struct{ path, body string }

// life has every binding, in an order in which each can be served: with what others have made, and before it is taken away.
var life = []binding{
	{"/v3/kv/put", `{"key":'json',"value":'one'}`},
	{"/v3/kv/range", `{"key":'json'}`},
	{"/v3/kv/txn", `{"compare":[{"key":'json',"target":"VERSION","version":"1"}],"success":[{"request_put":{"key":'json',"value":'two'}}]}`},
	{"/v3/watch", `{"create_request":{"key":'json',"watch_id":"3"}}{"cancel_request":{"watch_id":"3"}}`},
	{"/v3/kv/deleterange", `{"key":'json',"prev_kv":true}`},
	{"/v3/kv/compaction", `{"revision":"20","physical":true}`},
	{"/v3/lease/grant", `{"ID":"7001","TTL":"600"}`},
	{"/v3/lease/keepalive", `{"ID":"7001"}`},
	{"/v3/lease/timetolive", `{"ID":"7001","keys":true}`},
	{"/v3/kv/lease/timetolive", `{"ID":"7001"}`},
	{"/v3/lease/leases", ``},
	{"/v3/kv/lease/leases", ``},
	{"/v3/lock/lock", `{"name":'lock',"lease":"7001"}`},
	{"/v3/lock/unlock", `{"key":'lock/1b59'}`},
	{"/v3/election/campaign", `{"name":'elect',"lease":"7001","value":'one'}`},
	{"/v3/election/proclaim", `{"leader":$leader,"value":'two'}`},
	{"/v3/election/leader", `{"name":'elect'}`},
	{"/v3/election/observe", `{"name":'elect'}`},
	{"/v3/election/resign", `{"leader":$leader}`},
	{"/v3/lease/revoke", `{"ID":"7001"}`},
	{"/v3/lease/grant", `{"ID":"7002","TTL":"600"}`},
	{"/v3/kv/lease/revoke", `{"ID":"7002"}`},
	{"/v3/cluster/member/list", `{"linearizable":true}`},
	{"/v3/cluster/member/add", `{"peerURLs":["http://127.0.0.1:$port"],"isLearner":true}`},
	{"/v3/cluster/member/promote", `{"ID":"$added"}`},
	{"/v3/cluster/member/update", `{"ID":"$added","peerURLs":["http://127.0.0.1:5"]}`},
	{"/v3/cluster/member/remove", `{"ID":"$added"}`},
	{"/v3/maintenance/status", ``},
	{"/v3/maintenance/alarm", `{"action":"GET"}`},
	{"/v3/maintenance/hashkv", `{"revision":"30"}`},
	{"/v3/maintenance/hash", ``},
	{"/v3/maintenance/snapshot", ``},
	{"/v3/maintenance/defragment", ``},
	{"/v3/maintenance/transfer-leadership", `{"targetID":"$member"}`},
	{"/v3/maintenance/downgrade", `{"action":"VALIDATE","version":"3.6"}`},
	{"/v3/auth/role/add", `{"name":"json"}`},
	{"/v3/auth/role/grant", `{"name":"json","perm":{"permType":"READWRITE","key":'json',"range_end":'jsoo'}}`},
	{"/v3/auth/role/get", `{"role":"json"}`},
	{"/v3/auth/role/list", ``},
	{"/v3/auth/user/add", `{"name":"json","password":"one"}`},
	{"/v3/auth/user/changepw", `{"name":"json","password":"two"}`},
	{"/v3/auth/user/grant", `{"user":"json","role":"json"}`},
	{"/v3/auth/user/get", `{"name":"json"}`},
	{"/v3/auth/user/list", ``},
	{"/v3/auth/user/revoke", `{"name":"json","role":"json"}`},
	{"/v3/auth/role/revoke", `{"role":"json","key":'json',"range_end":'jsoo'}`},
	{"/v3/auth/status", ``},
	// `users` has left a root. What is below is asked with a token.
	{"/v3/auth/enable", ``},
	{"/v3/auth/authenticate", `{"name":"json","password":"two"}`},
	{"/v3/auth/user/delete", `{"name":"json"}`},
	{"/v3/auth/role/delete", `{"role":"json"}`},
	{"/v3/auth/disable", ``},
}

// ofOwnFile is answered with a hash of what each server would write, as docs/compatibility.md says: it is asked for once.
const ofOwnFile = "/v3/maintenance/hash"

var quoted = regexp.MustCompile(`'[^']*'`)

// json is the body as a server is sent it.
func (b binding) json(s *server) string {
	body := quoted.ReplaceAllStringFunc(b.body, func(text string) string {
		return strconv.Quote(base64.StdEncoding.EncodeToString([]byte(strings.Trim(text, "'"))))
	})
	if strings.Contains(body, "$port") {
		s.ports++
	}
	return strings.NewReplacer("$member", fmt.Sprint(s.member), "$added", fmt.Sprint(s.added), "$port", fmt.Sprint(10+s.ports),
		"$leader", s.leader).Replace(body)
}

// by asks as somebody.
func (b binding) by(who, claim string) question {
	name := fmt.Sprintf("%s by %s%s", b.path, who, claim)
	return question{"gateway: " + name, func(ctx context.Context, s *server) string {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		header := []string{}
		if token := s.tokens[who]; token != "" {
			header = []string{"Authorization", token}
		}
		return gateway(name, b.path, b.json(s), header...).ask(ctx, s)
	}}
}

// bound are the methods of etcd's own descriptors, by the paths that they have there.
func bound() map[string]protoreflect.MethodDescriptor {
	out := map[string]protoreflect.MethodDescriptor{}
	for _, file := range []protoreflect.FileDescriptor{pb.File_rpc_proto, v3lockpb.File_v3lock_proto, v3electionpb.File_v3election_proto} {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for i := range methods.Len() {
				rule := proto.GetExtension(methods.Get(i).Options(), annotations.E_Http).(*annotations.HttpRule)
				for _, rule := range append(rule.GetAdditionalBindings(), rule) {
					if rule.GetPost() != "" {
						out[rule.GetPost()] = methods.Get(i)
					}
				}
			}
		}
	}
	return out
}

// wrong are values that no field of a kind takes.
var wrong = map[protoreflect.Kind][]string{
	protoreflect.BytesKind:   {`"%"`, `"A"`, `7`},
	protoreflect.StringKind:  {`7`, `{}`},
	protoreflect.BoolKind:    {`"true"`, `1`},
	protoreflect.Int64Kind:   {`"x"`, `1.5`, `true`, `"9223372036854775808"`},
	protoreflect.Uint64Kind:  {`"x"`, `1.5`, `-1`, `"18446744073709551616"`},
	protoreflect.EnumKind:    {`true`, `1.5`, `[]`},
	protoreflect.MessageKind: {`7`, `[]`},
}

// malformedFor gives every field of a method's message each wrong value.
func malformedFor(path string, method protoreflect.MethodDescriptor) []question {
	out := []question{web("GET", path), web("PUT", path)}
	if method.IsStreamingClient() {
		// The two differ, whatever is wrong: `gateways` has one of each.
		return out
	}
	out = append(out, malformed("an array to "+path, path, `[]`))
	for i := range method.Input().Fields().Len() {
		field := method.Input().Fields().Get(i)
		values := slices.Clone(wrong[field.Kind()])
		if field.IsList() {
			for i, value := range values {
				values[i] = "[" + value + "]"
			}
			values = append(values, `"x"`, `{}`)
		}
		for _, value := range values {
			body := fmt.Sprintf(`{%q:%s}`, field.Name(), value)
			out = append(out, malformed(path+" "+body, path, body))
		}
	}
	return out
}

// spoken asks at every binding: as it should be, by those who have no rights, with a field that is none, without a body, and with
// each field wrong.
func spoken() []question {
	paths := bound()
	out := []question{}
	for path, method := range paths {
		if !slices.ContainsFunc(life, func(b binding) bool { return b.path == path }) {
			fmt.Fprintln(os.Stderr, "nobody asks at", path)
			os.Exit(2)
		}
		if path != ofOwnFile {
			out = append(out, malformedFor(path, method)...)
		}
	}
	slices.SortStableFunc(out, func(a, b question) int { return strings.Compare(a.name, b.name) })
	withToken := slices.IndexFunc(life, func(b binding) bool { return b.path == "/v3/auth/authenticate" }) + 1
	for _, b := range life[:withToken] {
		out = append(out, b.by("nobody", ""))
	}
	out = append(out, logIn("root", "hush"), logIn("json", "two"))
	there := slices.DeleteFunc(slices.Clone(life), func(b binding) bool { return b.path == ofOwnFile })
	for _, who := range []string{"nobody", "a liar", "json"} {
		for _, b := range there {
			out = append(out, b.by(who, ", with auth on"))
		}
	}
	for _, b := range there {
		if b.body == "" {
			b.body = "{}"
		}
		b.body = strings.Replace(`{"nothing":{"a":[1]},`+b.body[1:], ",}", "}", 1)
		out = append(out, b.by("root", ", with a field that is none"))
	}
	for _, b := range there {
		// A watch waits for one.
		if b.body != "" && b.path != "/v3/watch" {
			out = append(out, binding{path: b.path}.by("nobody", ", without a body"))
		}
		if b.path == "/v3/lock/lock" {
			// The election without a name has the same keys.
			out = append(out, ask("gateway: away with the lock", &pb.DeleteRangeRequest{Key: []byte("/"), RangeEnd: []byte("0")}))
		}
	}
	return out
}
