# Stand-ins for the machines of the guide, for mod.rs. Node N has the address 127.0.0.N, and the root directory machines/N.
# A node is a job of this shell, so nothing here starts a subshell around `systemctl`.

machines=$PWD/machines

# on N COMMANDS: runs them in the home directory of a node, with its paths.
on() {
    local node=$1 root=$machines/$1 back=$PWD commands code
    commands=$(localized <<<"$2")
    mkdir -p "$root/home" && cd "$root/home" || return
    eval "$commands"
    code=$?
    cd "$back" && return $code
}

localized() {
    sed -E "s,/(etc|var/lib)/,$root&,g; s/0\.0\.0\.0/127.0.0.$node/"
}

ssh() {
    [ "$1" != -t ] || shift
    on "${1##*.}" "${*:2}"
}

scp() {
    local target=${*: -1}
    local host=${target%%:*}
    mkdir -p "$machines/${host##*.}/home" && cp "${@:1:$#-1}" "$machines/${host##*.}/home/${target#*:}"
}

sudo() {
    "$@"
}

apt() {
    [ "$1" = install ] && [ -f "$2" ] && mkdir -p "$root"/{etc/chronik,etc/default,var/lib/chronik}
}

# The test has no group chronik.
install() {
    [ "$3" = --group=chronik ] && command install "${@:1:2}" "${@:4}"
}

systemctl() {
    case "$*" in
        'enable --now chronik' | 'start chronik') start ;;
        'disable --now chronik' | 'stop chronik') stop TERM ;;
        'restart chronik') stop TERM && start ;;
        *) return 1 ;;
    esac
}

# Runs the command of the packaged service, which $SERVICE names.
start() {
    local OPTIONS=
    [ ! -f "$root/etc/default/chronik" ] || . "$root/etc/default/chronik"
    eval "$(sed -n 's,^ExecStart=/usr/bin/,,p' "$SERVICE" | localized) &>>$root/log &"
    processes[node]=$!
}

stop() {
    kill "-$1" "${processes[node]}" && { wait "${processes[node]}" || [ "$1" = KILL ]; }
}

# configure N: localizes the configuration that was written for a node.
configure() {
    local node=$1 root=$machines/$1
    localized <"node-$1/page.toml" >"node-$1/chronik.toml" && rm "node-$1/page.toml"
}
