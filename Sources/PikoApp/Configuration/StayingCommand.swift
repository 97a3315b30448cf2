// SPDX-License-Identifier: MIT
// Loads the configuration of a long-running command: at startup and again at each SIGHUP, or only to check it. Main
// thread.

import PikoConfig
import PikoControl
import PikoCore
import PikoRuntime

enum StayingCommand {
    /// Loads the configuration and defines how it is reloaded. Ends the command here if `--config.check` was given.
    /// - Parameters:
    ///   - logging: the path of the log settings within the configuration.
    ///   - check: checks the files that the configuration names, before anything starts.
    ///   - checkInstead: finds what a start would find; runs only for `--config.check`.
    ///   - checkStart: the checks of a start that depend on this machine; runs only for `--config.check-start`.
    ///   - checkAgain: additional checks of a reloaded configuration against the current one.
    ///   - load: reads and checks the flags and the configuration file.
    static func configuration<Configuration>(
        _ keys: [ConfigurationKey<Configuration>], defaults: Configuration,
        logging: KeyPath<Configuration, LogConfiguration>, insecure: KeyPath<Configuration, Bool>,
        check: (Configuration, Log) throws(ConfigurationError) -> Void = { _, _ in },
        checkInstead: (Configuration) throws -> Void = { _ in },
        checkStart: (Configuration, Log) throws -> Void = { _, _ in },
        checkAgain: @escaping (_ new: Configuration, _ current: Configuration) throws(ConfigurationError) -> Void = {
            _, _ in
        },
        load: @escaping () throws -> Loaded<Configuration>
    ) throws -> LiveConfiguration<Configuration> {
        let loaded = try load()
        let log = Log(sink: LogSink(configuration: loaded.configuration[keyPath: logging]))
        try check(loaded.configuration, log)
        if loaded.file.isOnlyChecked { try checkInstead(loaded.configuration) }
        if loaded.file.checkStart { try checkStart(loaded.configuration, log) }
        try loaded.endIfOnlyChecked(log)
        loaded.warn(log)
        if loaded.readsDefaultFile { log.info("configuration file found") { $0.add("path", loaded.file.path) } }
        if loaded.configuration[keyPath: insecure] {
            log.warn("insecure is set") { $0.add("hint", "to see what needs it, run --config.check --insecure=false") }
        }
        return LiveConfiguration(
            loaded.configuration, defaults: defaults, keys: keys, logging: logging, log: log, names: loaded.names,
            file: ConfigurationFileWatcher(isWatched: loaded.file.watch) {
                (loaded.file.path.isEmpty ? [] : [loaded.file.path]) + ConfigurationVariables.paths
            },
            mask: ConfigurationVariables.maskingSecrets
        ) { current throws(ConfigurationError) in
            if InputFile.isCachedPipe(loaded.file.path) {
                throw ConfigurationError(
                    "config.path: \(loaded.file.path) could be read only once; restart to change the configuration")
            }
            do {
                let loaded = try load()
                loaded.warn(log)
                try checkAgain(loaded.configuration, current)
                return loaded.configuration
            } catch let error as ConfigurationError {
                throw error
            } catch {
                throw ConfigurationError(String(describing: error))
            }
        }
    }
}
