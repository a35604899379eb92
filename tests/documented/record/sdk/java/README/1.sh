javac -encoding UTF-8 -d classes $(find "$TENURE/sdk/java/src/main/java" -name '*.java')
