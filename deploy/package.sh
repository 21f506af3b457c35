#!/bin/sh
# Builds a program that runs on every Linux (static, musl), and packs it: a Debian package, and an archive with install.sh.
# SHA256SUMS has the checksums of both. KAGERO_PACKAGES names another folder for the three files.
#
#   deploy/package.sh                       # into target/package; needs rustup, and musl-gcc (Debian: musl-tools)
#   KAGERO=target/release/kagero deploy/package.sh      # packs a program that is already built; needs cargo, for the licences
set -eu
umask 022
cd "$(dirname "$0")/.."

case $(uname -m) in
  x86_64) machine=x86_64 debian=amd64 ;;
  aarch64) machine=aarch64 debian=arm64 ;;
  *) echo "package.sh: no package for $(uname -m)" >&2; exit 1 ;;
esac
target=$machine-unknown-linux-musl
if [ -z "${KAGERO:-}" ]; then
  command -v musl-gcc >/dev/null || { echo "package.sh: musl-gcc is missing; on Debian: apt-get install musl-tools" >&2; exit 1; }
  rustup target add "$target"
  cargo build --locked --profile dist --target "$target" --bin kagero
  KAGERO=${CARGO_TARGET_DIR:-target}/$target/dist/kagero
fi
version=$("$KAGERO" version | cut -d ' ' -f 2)
[ -n "$version" ] || { echo "package.sh: $KAGERO names no version; set KAGERO to a program that runs on this machine" >&2; exit 1; }
# For dpkg, only `~` puts 0.2.0-rc.1 before 0.2.0.
debian_version=$(echo "$version" | sed 's/-/~/')
packages=${KAGERO_PACKAGES:-target/package}
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT
mkdir -p "$out/archive" "$out/root/DEBIAN" "$out/root/etc/kagero"

install -m 0755 "$KAGERO" "$out/archive/kagero"
install -m 0755 deploy/install.sh "$out/archive/"
install -m 0644 deploy/kagero.service deploy/config.yaml "$out/archive/"
deploy/licenses.sh "$target" > "$out/archive/kagero-licenses.txt"
# Only files: tar would give the mode and owner of an entry `.` to the folder in which the archive is unpacked.
(cd "$out/archive" && tar --owner 0 --group 0 -czf "../kagero-$version-linux-$debian.tar.gz" -- ./*)

# The unit names /usr/local/bin, which belongs to the machine's owner; packages use /usr/bin.
install -D -m 0755 "$KAGERO" "$out/root/usr/bin/kagero"
mkdir -p "$out/root/lib/systemd/system"
sed 's|/usr/local/bin/kagero|/usr/bin/kagero|' deploy/kagero.service > "$out/root/lib/systemd/system/kagero.service"
install -m 0600 deploy/config.yaml "$out/root/etc/kagero/config.yaml"
install -D -m 0644 "$out/archive/kagero-licenses.txt" "$out/root/usr/share/doc/kagero/copyright"
cat > "$out/root/DEBIAN/control" <<END
Package: kagero
Version: $debian_version
Architecture: $debian
Maintainer: The Kagero authors <kagero@localhost>
Section: admin
Priority: optional
Description: small container orchestrator with Kubernetes' API
 One program for every node; its control plane lives in memory.
 Put the cluster's secret into /etc/kagero/secret, edit /etc/kagero/config.yaml,
 then: systemctl enable --now kagero
END
echo /etc/kagero/config.yaml > "$out/root/DEBIAN/conffiles"
# install.sh holds the text of these files, because it is also copied to machines alone.
for file in /etc/sysctl.d/99-zz-kagero.conf /etc/needrestart/conf.d/kagero.conf; do
  sed -n "\|^cat > $file |,/^END/p" deploy/install.sh | sed '1d;$d' > "$out/text"
  install -D -m 0644 "$out/text" "$out/root$file"
  echo "$file" >> "$out/root/DEBIAN/conffiles"
done
cat > "$out/root/DEBIAN/postinst" <<'END'
#!/bin/sh
set -e
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  # No restart, because all machines may get the upgrade at the same time.
  if systemctl is-active --quiet kagero; then
    echo 'kagero: the node goes on with its earlier program. Restart one node after the other: kagero roll --help'
  fi
fi
END
cat > "$out/root/DEBIAN/prerm" <<'END'
#!/bin/sh
set -e
# An upgrade keeps the pods.
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then /usr/bin/kagero uninstall --keep-data; fi
END
chmod 0755 "$out/root/DEBIAN/postinst" "$out/root/DEBIAN/prerm"
dpkg-deb --root-owner-group -Zgzip --build "$out/root" "$out/kagero_${version}_$debian.deb" >/dev/null
rm -r "$out/root" "$out/archive" "$out/text"
(cd "$out" && sha256sum -- *.deb *.tar.gz > SHA256SUMS)
mkdir -p "$packages"
mv "$out"/* "$packages/"
ls -l "$packages"
