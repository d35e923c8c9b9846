# The etcd of Debian's development suite, which requires a login for keep-alives.
unpack sid etcd-server
cat > "$folder/etcd" <<RUN
#!/bin/sh
exec "$loader" --library-path "$libraries" "$root/usr/bin/etcd" "\$@"
RUN
chmod +x "$folder/etcd"
"$folder/etcd" --version
