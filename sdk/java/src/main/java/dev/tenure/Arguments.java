package dev.tenure;

/** Checks the arguments of public methods. */
final class Arguments {
    private Arguments() {}

    static <T> T required(String name, T value) {
        if (value == null) {
            throw TenureException.misuse(name + " is null: pass a value");
        }
        return value;
    }
}
