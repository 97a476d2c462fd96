# Let gofsdp save a checkpoint, and Ray record its exit, before Ray stops.
cd "${1:-/proc}" || exit
in_ray_job() { grep -qsz ^RAY_JOB_CONFIG_JSON_ENV_VAR= "$@"; }
# Go records the main package in the binary, whatever the file is called.
is_gofsdp() { LC_ALL=C grep -qsa $'path\tgithub.com/gofsdp/gofsdp/cmd/gofsdp$' "$1"; }
saving=()
for pid in [0-9]*; do
  mapfile -d '' args <"$pid/cmdline" || continue
  [[ ${args[1]} =~ ^(agent|launch)$ ]] && in_ray_job "$pid/environ" && is_gofsdp "$pid/exe" &&
    kill -USR1 "$pid" && saving+=("$pid/environ")
done
if [[ ${saving[0]} ]]; then
  while in_ray_job "${saving[@]}"; do sleep 1; done
  sleep 4
fi
ray stop
