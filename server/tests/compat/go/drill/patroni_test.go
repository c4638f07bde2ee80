package drill

import (
	"fmt"
	"net/http"
)

// Patroni uses the JSON gateway, where a certificate admits the connection but names no user.
const addPatroniUser = `detcd cert issue patroni &&
detcd ctl --command-timeout 30s user add patroni:secret &&
detcd ctl role add patroni &&
detcd ctl role grant-permission patroni readwrite /service/ --prefix &&
detcd ctl user grant-role patroni patroni`

const runPatroni = `chown -R postgres /etc/patroni && versions=(/usr/lib/postgresql/*/bin) &&
exec env -i -C / PATH="${versions[-1]}:$PATH" setpriv --reuid postgres --regid postgres --init-groups \
  /mnt/patroni/bin/python -m patroni /mnt/patroni.yaml`

const patroniAPI = "http://127.0.0.1:8008"

type patroni struct{ checks int }

func startPatroni(admin *host) *patroni {
	admin.spawn("patroni", runPatroni)
	return &patroni{}
}

// check sends a setting through the cluster to PostgreSQL, because Patroni's status can date from before the step.
func (p *patroni) check(d *drill) {
	p.checks++
	setting := fmt.Sprintf("%dMB", 10+p.checks)
	d.eventually("a write through Patroni", func() error {
		body := fmt.Sprintf(`{"postgresql": {"parameters": {"work_mem": %q}}}`, setting)
		return call(http.DefaultClient, "PATCH", patroniAPI+"/config", body, nil)
	})
	d.eventually("a writable PostgreSQL with the new setting", d.admin.succeeds(
		`psql -h /tmp -U postgres -Atc "select current_setting('work_mem') where not pg_is_in_recovery()" | grep -x `+setting))
	d.eventually("Patroni's primary", func() error { return call(http.DefaultClient, "GET", patroniAPI+"/primary", "", nil) })
	d.eventually("Patroni's leader key", d.admin.succeeds("detcd ctl get /service/drill/leader --print-value-only | grep -x pg1"))
}
