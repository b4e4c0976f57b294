# The programs that .ci/run and .ci/servers take from conda-forge, and how the tests find them.
conda_folder="$HOME/.cache/otpy-servers"
erlangs=(erlang erlang=28 erlang=27 erlang=23) # other releases than Debian's, the newest first

from_conda() { # from_conda PROGRAM PACKAGE [FOLDER]
    local folder="$conda_folder/${3:-$2}"
    [ -x "$folder/bin/$1" ] ||
        micromamba create -y -q -p "$folder" -c conda-forge "$2" >/dev/null ||
        echo "micromamba could not install $2."
}

for package in actionlint consul docker-compose kubernetes-server valkey-server python315 python314t; do
    PATH="$PATH:$conda_folder/$package/bin"
done
export OTPY_ERL=""
for package in "${erlangs[@]}"; do OTPY_ERL+="${OTPY_ERL:+:}$conda_folder/$package/bin/erl"; done
