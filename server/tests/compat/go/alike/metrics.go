package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// etcd has it once a stream has failed; docs/metrics.md says where detcd has those.
const absentMetric = "etcd_network_server_stream_failures_total"

func (s *server) metrics(ctx context.Context) (map[string]*dto.MetricFamily, error) {
	answer, err := s.do(ctx, "GET", "/metrics", "", nil)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	parser := expfmt.NewTextParser(model.LegacyValidation)
	return parser.TextToMetricFamilies(answer.Body)
}

// metricsOf asks for the type, the labels and the bounds of every metric that etcd has, read by Prometheus' own parser.
func metricsOf(etcd *server) question {
	return question{"metrics: names, types, labels, bounds", func(ctx context.Context, s *server) string {
		wanted, err := etcd.metrics(ctx)
		if err != nil {
			return "etcd: " + err.Error()
		}
		told, err := s.metrics(ctx)
		if err != nil {
			return err.Error()
		}
		text := ""
		for _, name := range slices.Sorted(maps.Keys(wanted)) {
			if name != absentMetric {
				text += "\n#     " + name + " " + described(told[name])
			}
		}
		return text
	}}
}

func described(family *dto.MetricFamily) string {
	if family == nil {
		return "not there"
	}
	labels, bounds := map[string]bool{}, map[float64]bool{}
	for _, metric := range family.Metric {
		for _, label := range metric.Label {
			labels[label.GetName()] = true
		}
		for _, bucket := range metric.GetHistogram().GetBucket() {
			bounds[bucket.GetUpperBound()] = true
		}
	}
	sorted := slices.SortedFunc(maps.Keys(bounds), cmp.Compare[float64])
	return fmt.Sprintf("%v %v %.6g", family.GetType(), slices.Sorted(maps.Keys(labels)), sorted)
}
