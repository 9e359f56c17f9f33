#!/usr/bin/env bash
# socat listens, and runs this script once more for each connection.
if [ "$1" != answer ]; then
  VISITS=$(mktemp) exec socat "TCP-LISTEN:$PORT,bind=127.0.0.1,reuseaddr,fork" "EXEC:$0 answer"
fi
read -r method _ && [ "$method" = POST ] || exit 0
while IFS=$': \r' read -r name value _ && [ "$name" ]; do
  case $name in
    Parti-Epoch) epoch=$value ;;
    Parti-Key) user=$value ;;
    Content-Length) length=$value ;;
  esac
done
head -c "$length" > /dev/null # the payload
echo "$epoch $user" >> "$VISITS"
reply="visit $(grep -cxF "$epoch $user" "$VISITS") of $user"
printf 'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s' ${#reply} "$reply"
