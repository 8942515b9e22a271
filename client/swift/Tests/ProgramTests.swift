// The programs of the guide and the example.

import XCTest

final class ProgramTests: XCTestCase {
    func testTheGuideSendsItsMessage() throws {
        try check("Hello", prints: "Hello, Bob: sent")
    }

    func testTheExamplePrintsTheAnswer() throws {
        try check("Example", arguments: [User().name, "echo"], typing: "Hi\n", prints: "<echo> echo: Hi")
    }

    private func check(_ program: String, arguments: [String] = [], typing: String = "", prints wanted: String) throws {
        let (process, input, output) = (Process(), Pipe(), Pipe())
        process.executableURL = URL(fileURLWithPath: "/usr/bin/timeout")
        process.arguments = ["--signal=KILL", "30", "\(Bundle.main.bundlePath)/\(program)", "ws://\(server)"] + arguments
        process.currentDirectoryURL = FileManager.default.temporaryDirectory
        process.standardInput = input
        process.standardOutput = output
        try input.fileHandleForWriting.write(contentsOf: Data(typing.utf8))
        try process.run()
        var printed = ""
        while !printed.contains(wanted), case let data = output.fileHandleForReading.availableData, !data.isEmpty {
            printed += String(decoding: data, as: UTF8.self)
        }
        try input.fileHandleForWriting.close()
        process.waitUntilExit()
        XCTAssert(printed.contains(wanted), printed)
        XCTAssertEqual(process.terminationStatus, 0)
    }
}
