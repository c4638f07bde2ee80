#!/usr/bin/env bash
# Like run.sh, for MinIO behind nginx. `minio` and `nginx` must be in PATH.
#
#   minio.sh FIRST_PORT COMMAND..
#
# nginx accepts requests up to $BODY_MAX, by default less than the archiver's first part size.
set -euo pipefail
# shellcheck source=server/tests/compat/s3/lib.sh
source "$(dirname "$0")/lib.sh"
port=$1
shift
use_endpoint "$port"

launch minio env MINIO_ROOT_USER="$AWS_ACCESS_KEY_ID" MINIO_ROOT_PASSWORD="$AWS_SECRET_ACCESS_KEY" MINIO_UPDATE=off MINIO_BROWSER=off \
  minio server --certs-dir "$scratch/certs" --address "127.0.0.1:$((port + 1))" "$scratch/minio"
cat >"$scratch/nginx.conf" <<CONF
daemon off;
master_process off;
user $(id -un) $(id -gn);
pid nginx.pid;
events {}
http {
  access_log off;
  $(for kind in client_body proxy fastcgi uwsgi scgi; do echo "${kind}_temp_path $kind;"; done)
  server {
    listen 127.0.0.1:$port;
    client_max_body_size ${BODY_MAX:-6m};
    location / {
      proxy_http_version 1.1;
      proxy_set_header Host \$http_host;
      proxy_pass http://127.0.0.1:$((port + 1));
    }
  }
}
CONF
launch nginx nginx -p "$scratch" -e stderr -c nginx.conf

create_bucket minio
"$@"
