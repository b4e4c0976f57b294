%% Plays operations on ETS tables. Each term of the file is {Type, Keypos, Keys, Operations}; for each operation a
%% line has its result, the rows of each key, and what an ordered table has first and last.
-mode(compile).

main([File]) ->
    {ok, Cases} = file:consult(File),
    lists:foreach(fun play/1, Cases).

play({Type, Keypos, Keys, Operations}) ->
    Table = ets:new(table, [Type, {keypos, Keypos}]),
    lists:foreach(
        fun({Function, Arguments}) ->
            Result = sorted(Type, Function, apply_to(Table, Function, Arguments)),
            Rows = [ets:lookup(Table, Key) || Key <- Keys],
            Ends = [[apply_to(Table, End, []) || End <- [first, last]] || Type =:= ordered_set],
            io:format("~w~n", [{Result, Rows, Ends, ets:info(Table, size)}])
        end,
        Operations
    ),
    ets:delete(Table).

apply_to(Table, Function, Arguments) ->
    try apply(ets, Function, [Table | Arguments]) of
        '$end_of_table' -> none;
        Result -> Result
    catch
        error:badarg -> badarg
    end.

%% The rows of other tables have no order.
sorted(Type, Function, Result) when is_list(Result), Type =/= ordered_set, (Function =:= match orelse Function =:= match_object) ->
    [Row || {_, Row} <- lists:sort([{lists:flatten(io_lib:format("~w", [Row])), Row} || Row <- Result])];
sorted(_, _, Result) ->
    Result.
