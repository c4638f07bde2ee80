# shellcheck shell=bash
# Installs programs in the target directory, where later runs find them.

programs=$(realpath -m "${CARGO_TARGET_DIR:-target}")/programs

# provide NAME VERSION COMMAND..: unless $programs/NAME has this version, empties it and runs COMMAND to fill it.
provide() {
  local dir=$programs/$1
  [ "$(cat "$dir.version" 2>/dev/null)" != "$2" ] || [ ! -d "$dir" ] || return 0
  rm -rf "$dir" "$dir.version"
  mkdir -p "$programs"
  "${@:3}" || return
  # Last, so that an interrupted installation is repeated.
  echo "$2" >"$dir.version"
}

# with_crate NAME VERSION COMMAND..: such a tool runs only a few times, so an unoptimized build is faster overall.
with_crate() {
  provide "$1" "$2" env CARGO_PROFILE_RELEASE_{LTO=off,CODEGEN_UNITS=16,OPT_LEVEL=0} \
    cargo install "$1" --version "$2" --locked --root "$programs/$1"
  PATH="$programs/$1/bin:$PATH" "${@:3}"
}

# from_conda NAME PACKAGE..: for programs that Debian lacks and that take minutes to build.
from_conda() { provide "$1" "${*:2}" micromamba create -y -q -p "$programs/$1" -c conda-forge --override-channels "${@:2}" >/dev/null; }

# with_conda NAME PACKAGE.. -- COMMAND..: skips the check if the packages cannot be installed.
with_conda() {
  local name=$1 packages=()
  while shift; [ "$1" != -- ]; do packages+=("$1"); done
  if ! from_conda "$name" "${packages[@]}"; then
    command -v micromamba >/dev/null || skip "micromamba is not installed"
    skip "cannot install ${packages[*]} from conda-forge"
  fi
  PATH="$programs/$name/bin:$PATH" "${@:2}"
}

# python_packages PYTHON NAME PACKAGE..
python_packages() { provide "$2" "${*:3}" create_venv "$@"; }
create_venv() { "$1" -m venv "$programs/$2" && "$programs/$2/bin/pip" install -q "${@:3}"; }
