# Oracle's MySQL server, from Debian's development suite.
grep -qs shift "$folder/mysqld" && exit 0
unpack sid mysql-server-core
cat > "$folder/mysqld" <<RUN
#!/bin/sh
[ "\$1" != --no-defaults ] || shift
exec "$loader" --library-path "$libraries:$root/usr/lib/mysql/private" "$root/usr/sbin/mysqld" \\
    --no-defaults --basedir="$root/usr" --lc-messages-dir="$root/usr/share/mysql" \\
    --character-sets-dir="$root/usr/share/mysql/charsets" --plugin-dir="$root/usr/lib/mysql/plugin" \\
    --secure-file-priv=NULL --mysqlx=OFF "\$@"
RUN
chmod +x "$folder/mysqld"
"$folder/mysqld" --version
