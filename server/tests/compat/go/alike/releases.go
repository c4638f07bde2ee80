package main

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// downgrades come last of what is compared: a real etcd lowers and raises its versions some seconds after it was asked.
func downgrades() []question {
	const validate, enable, cancel = pb.DowngradeRequest_VALIDATE, pb.DowngradeRequest_ENABLE, pb.DowngradeRequest_CANCEL
	to := func(name string, action pb.DowngradeRequest_DowngradeAction, version string) question {
		return question{"downgrade: " + name, func(ctx context.Context, s *server) string {
			answer, err := s.maintenance.Downgrade(ctx, &pb.DowngradeRequest{Action: action, Version: version})
			return told(s, answer, err)
		}}
	}
	info := question{"downgrade: status says so", func(ctx context.Context, s *server) string {
		now, err := s.maintenance.Status(ctx, &pb.StatusRequest{})
		if err != nil {
			return told(s, nil, err)
		}
		return now.DowngradeInfo.String()
	}}
	out := []question{to("cancel none", cancel, "")}
	for _, version := range []string{"", "x", "3", "v3.6", "3.6.0.0", "3.6-rc", "3.5", "3.7", "3.8", "2.7", "3.6", "3.6.0", "3.6.9-rc.1+x"} {
		out = append(out, to("validate "+version, validate, version))
	}
	return append(out,
		to("enable 3.5", enable, "3.5"),
		info,
		to("enable 3.6", enable, "3.6"),
		info,
		to("enable it again", enable, "3.6"),
		to("validate it again", validate, "3.6"),
		gateway("downgrade: in JSON", "/v3/maintenance/downgrade", `{"action":"ENABLE","version":"x"}`),
		question{"downgrade: not after all", func(ctx context.Context, s *server) string {
			answer, err := s.maintenance.Downgrade(ctx, &pb.DowngradeRequest{Action: cancel})
			if err == nil {
				// As it was when it was cancelled: of a real etcd 3.6 or 3.7.
				answer.Version = ""
			}
			return told(s, answer, err)
		}},
		info,
	)
}
