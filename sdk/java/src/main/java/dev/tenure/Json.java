package dev.tenure;

import java.math.BigDecimal;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Collectors;

/** A JSON value. A missing one reads as zero or empty, because responses leave such fields out. */
record Json(Object value) {
    /** Parses a text, and throws a RuntimeException if it is cut off or malformed. */
    static Json parse(String text) {
        var parser = new Parser(text.strip());
        Object value = parser.value(0);
        parser.require(parser.at == parser.text.length());
        return new Json(value);
    }

    /** Returns the JSON form of proto3 for maps, lists, strings, numbers, bytes and durations. */
    static String write(Object value) {
        if (value instanceof Map<?, ?> map) {
            var fields = map.entrySet().stream().map(field -> write(field.getKey()) + ":" + write(field.getValue()));
            return fields.collect(Collectors.joining(",", "{", "}"));
        } else if (value instanceof List<?> list) {
            return list.stream().map(Json::write).collect(Collectors.joining(",", "[", "]"));
        } else if (value instanceof byte[] bytes) {
            return write(Base64.getEncoder().encodeToString(bytes));
        } else if (value instanceof Duration duration) {
            return write(seconds(duration.toNanos()));
        } else if (value instanceof String text) {
            var quoted = new StringBuilder("\"");
            for (char c : text.toCharArray()) {
                quoted.append(c < ' ' || c == '"' || c == '\\' ? "\\u" + HexFormat.of().toHexDigits(c) : c);
            }
            return quoted.append('"').toString();
        }
        return String.valueOf(value);
    }

    static String seconds(long nanos) {
        return BigDecimal.valueOf(nanos, 9).toPlainString() + "s";
    }

    Json get(String field) {
        return new Json(value instanceof Map<?, ?> map ? map.get(field) : null);
    }

    boolean has(String field) {
        return get(field).value != null;
    }

    Optional<Json> optional(String field) {
        return has(field) ? Optional.of(get(field)) : Optional.empty();
    }

    String text(String field) {
        return Objects.toString(get(field).value, "");
    }

    long number(String field) {
        return has(field) ? Long.parseLong(text(field)) : 0;
    }

    Duration duration(String field) {
        return has(field) ? Duration.parse("PT" + text(field)) : Duration.ZERO;
    }

    Optional<Instant> time(String field) {
        return has(field) ? Optional.of(Instant.parse(text(field))) : Optional.empty();
    }

    List<Json> list(String field) {
        return get(field).value instanceof List<?> list ? list.stream().map(Json::new).toList() : List.of();
    }

    Map<String, String> strings(String field) {
        var strings = new HashMap<String, String>();
        if (get(field).value instanceof Map<?, ?> map) {
            map.forEach((key, text) -> strings.put((String) key, (String) text));
        }
        return Map.copyOf(strings);
    }

    private static final class Parser {
        private static final int MAX_DEPTH = 32;
        private final String text;
        private int at;

        Parser(String text) {
            this.text = text;
        }

        Object value(int depth) {
            require(depth < MAX_DEPTH);
            if (take('{')) {
                var map = new HashMap<String, Object>();
                while (!take('}')) {
                    require((map.isEmpty() || take(',')) && take('"'));
                    String key = restOfString();
                    require(take(':'));
                    map.put(key, value(depth + 1));
                }
                return map;
            } else if (take('[')) {
                var list = new ArrayList<Object>();
                while (!take(']')) {
                    require(list.isEmpty() || take(','));
                    list.add(value(depth + 1));
                }
                return list;
            }
            return take('"') ? restOfString() : literal();
        }

        Object literal() {
            int start = at;
            while (at < text.length() && ",]}".indexOf(text.charAt(at)) < 0) {
                at++;
            }
            String word = text.substring(start, at).strip();
            return switch (word) {
                case "null" -> null;
                case "true", "false" -> Boolean.valueOf(word);
                default -> new BigDecimal(word);
            };
        }

        String restOfString() {
            var string = new StringBuilder();
            for (char c = text.charAt(at++); c != '"'; c = text.charAt(at++)) {
                if (c != '\\') {
                    string.append(c);
                } else if (text.charAt(at) == 'u') {
                    string.append((char) HexFormat.fromHexDigits(text, at + 1, at + 5));
                    at += 5;
                } else {
                    string.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(at++))));
                }
            }
            return string.toString();
        }

        boolean take(char expected) {
            while (text.charAt(at) <= ' ') {
                at++;
            }
            boolean found = text.charAt(at) == expected;
            at += found ? 1 : 0;
            return found;
        }

        void require(boolean condition) {
            if (!condition) {
                throw new IllegalArgumentException("the text is no JSON at character " + at);
            }
        }
    }
}
