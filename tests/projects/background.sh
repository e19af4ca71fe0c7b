# Looks at files and redirects its output while background jobs end, each of which sends a signal to this shell.
round=0 missed=0
while [ $round -lt 200 ]; do
  round=$((round + 1)) look=0
  : &
  while [ $look -lt 20 ]; do
    look=$((look + 1))
    [ -e /bin/sh ] || missed=$((missed + 1))
    : < /dev/null
  done
done
wait
echo "missed $missed"
