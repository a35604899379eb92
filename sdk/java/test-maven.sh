#!/bin/sh
# Runs the README's `mvn install` on a copy of this folder. Maven stays offline, and takes its plugins from Debian.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
"$here/../../sdk-tests/need-packages.sh" maven libsurefire-java libmaven-compiler-plugin-java \
    libmaven-install-plugin-java libmaven-jar-plugin-java libmaven-resources-plugin-java
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
cp -R "$here/pom.xml" "$here/src" "$copy"
cd "$copy"
cat >settings.xml <<'XML'
<settings>
  <mirrors>
    <mirror><id>debian</id><mirrorOf>*</mirrorOf><url>file:///usr/share/maven-repo</url></mirror>
  </mirrors>
</settings>
XML
# Another release of Maven would ask for versions of the plugins that Debian lacks.
MAVEN_OPTS=-XX:TieredStopAtLevel=1 /usr/share/maven/bin/mvn --batch-mode --quiet --settings settings.xml \
    --offline -Daether.offline.protocols=file -Dmaven.repo.local="$copy/repository" install
jar --list --file repository/dev/tenure/tenure-client/*/*.jar | grep -qx dev/tenure/Client.class || {
    echo "Maven has installed no jar with the client." >&2
    exit 1
}
echo "Maven builds and installs the jar."
