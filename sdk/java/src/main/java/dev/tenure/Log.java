package dev.tenure;

/** Writes to the application's logger, whose failure must not disturb the SDK. */
final class Log {
    private Log() {}

    static void warn(String message) {
        write(System.Logger.Level.WARNING, message, null);
    }

    static void warn(String message, Throwable error) {
        write(System.Logger.Level.WARNING, message, error);
    }

    static void info(String message) {
        write(System.Logger.Level.INFO, message, null);
    }

    /** Returns false if the heap was full, so that a later attempt may succeed. */
    static boolean write(System.Logger.Level level, String message, Throwable error) {
        try {
            System.Logger logger = System.getLogger("dev.tenure");
            if (error == null) {
                logger.log(level, message);
            } else {
                logger.log(level, message, error);
            }
            return true;
        } catch (OutOfMemoryError full) {
            return false;
        } catch (RuntimeException | Error brokenLogger) {
            return true;
        }
    }

    /** Runs a callback of the application, and logs what it throws. */
    static void runCallback(String name, Runnable callback) {
        try {
            callback.run();
        } catch (Throwable failure) {
            warnOfCallback(name, failure);
        }
    }

    private static void warnOfCallback(String name, Throwable failure) {
        try {
            warn("the callback " + name + " failed", failure);
        } catch (OutOfMemoryError full) {
            // The caller must go on without this warning.
        }
    }
}
