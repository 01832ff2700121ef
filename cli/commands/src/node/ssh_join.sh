set -e
read -r is_readd
read -r address
# A node whose daemon cannot be started must not join, because it might get a vote.
systemctl cat gantry >/dev/null
if [ "$is_readd" = true ]; then
  systemctl stop gantry
  trap 'systemctl start gantry' EXIT
fi
gantry join ${address:+"--address=$address"} -
systemctl enable --now gantry
