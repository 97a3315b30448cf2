// swift-tools-version: 6.0
// SPDX-License-Identifier: MIT
//
// The program only, for the Swift 6.0 of Debian 13, which scripts/arm64/build uses. Everybody else needs Package.swift,
// which has the same targets. SwiftPM cannot share them between two manifests.

import PackageDescription

let package = Package(
    name: "piko",
    products: [.executable(name: "piko", targets: ["PikoApp"])],
    targets: [
        .systemLibrary(name: "CLibUV", pkgConfig: "libuv"),
        .systemLibrary(name: "COpenSSL", pkgConfig: "openssl"),
        .systemLibrary(name: "CYAML", pkgConfig: "yaml-0.1"),
        .systemLibrary(name: "CNGHTTP2", pkgConfig: "libnghttp2"),
        .systemLibrary(name: "CZstd", pkgConfig: "libzstd"),
        .target(name: "CWire"),
        .target(name: "CPages", cSettings: [.headerSearchPath("..")]),
        .target(
            name: "CUV", dependencies: ["CWire", "CLibUV", "COpenSSL", "CNGHTTP2"], cSettings: [.headerSearchPath(".")]),
        .target(name: "PikoEngine", dependencies: ["CUV", "CWire", "PikoCore"]),
        .target(name: "PikoCore"),
        .target(name: "PikoConfig", dependencies: ["PikoCore"]),
        .target(name: "PikoDirectory", dependencies: ["PikoCore"]),
        .target(name: "PikoClient", dependencies: ["PikoEngine", "PikoCore"]),
        .target(
            name: "PikoRuntime",
            dependencies: ["PikoCore", "PikoConfig", "PikoEngine", "PikoClient", "CPages"],
            exclude: ["Web/icon.svg", "Web/pages.css"]),
        .target(
            name: "PikoTokens",
            dependencies: ["PikoCore", "PikoConfig", "PikoEngine", "PikoRuntime"]),
        .target(name: "PikoCluster", dependencies: ["PikoCore", "PikoEngine", "PikoRuntime"]),
        .target(
            name: "PikoProxy",
            dependencies: ["PikoCore", "PikoEngine", "PikoClient", "PikoRuntime", "PikoTokens"]),
        .target(
            name: "PikoAgent",
            dependencies: [
                "PikoCore", "PikoConfig", "PikoEngine", "PikoClient", "PikoRuntime", "PikoTokens", "PikoProxy",
            ]),
        .target(
            name: "PikoControl",
            dependencies: [
                "PikoCore", "PikoConfig", "PikoEngine", "PikoClient", "PikoRuntime", "PikoTokens", "PikoCluster",
                "PikoProxy", "PikoDirectory",
            ]),
        .target(
            name: "PikoACME",
            dependencies: [
                "PikoCore", "PikoEngine", "PikoClient", "PikoRuntime", "PikoTokens", "PikoCluster", "PikoProxy",
                "PikoControl",
            ]),
        .target(
            name: "PikoLogin",
            dependencies: [
                "PikoCore", "PikoEngine", "PikoClient", "PikoRuntime", "PikoTokens", "PikoCluster", "PikoProxy",
                "PikoControl",
            ]),
        .target(
            name: "PikoDiagnostics",
            dependencies: [
                "PikoCore", "PikoConfig", "PikoEngine", "PikoRuntime", "PikoTokens", "PikoCluster", "PikoProxy",
                "PikoControl", "PikoDirectory",
            ],
            exclude: ["Web"]),
        .target(
            name: "PikoTenants",
            dependencies: [
                "PikoCore", "PikoEngine", "PikoRuntime", "PikoTokens", "PikoCluster", "PikoControl", "PikoDirectory",
            ],
            exclude: ["openapi.json"]),
        .target(
            name: "PikoInspector",
            dependencies: ["PikoCore", "PikoEngine", "PikoRuntime", "PikoTokens", "PikoAgent"],
            exclude: ["Web"]),
        .target(
            name: "PikoKubernetes",
            dependencies: ["PikoCore", "PikoConfig", "PikoEngine", "PikoClient", "PikoRuntime", "PikoAgent"]),
        .target(
            name: "PikoDevices",
            dependencies: [
                "PikoCore", "PikoEngine", "PikoClient", "PikoRuntime", "PikoTokens", "PikoCluster", "PikoProxy",
                "PikoAgent", "PikoControl",
            ]),
        .target(
            name: "PikoTools",
            dependencies: ["PikoCore", "PikoConfig", "PikoEngine", "PikoClient", "PikoRuntime", "PikoControl"]),
        .executableTarget(
            name: "PikoApp",
            dependencies: [
                "PikoCore", "PikoConfig", "PikoEngine", "PikoRuntime", "PikoTokens", "PikoAgent", "PikoControl",
                "PikoACME", "PikoLogin", "PikoDiagnostics", "PikoTenants", "PikoInspector", "PikoKubernetes",
                "PikoDevices", "PikoTools", "CYAML", "CZstd",
            ]),
    ],
    // In Swift 6 mode, this older compiler reports races where there are none.
    swiftLanguageModes: [.v5],
    cLanguageStandard: .gnu11
)

// Swift 5 mode would pass a trailing closure to the last parameter that fits, and Swift 6 mode passes it to the first.
for target in package.targets where target.type != .system {
    target.swiftSettings = [.enableUpcomingFeature("ForwardTrailingClosures")]
}
